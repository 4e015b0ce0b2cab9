# Alert rules for a Twinmesh cluster or a single node. A test checks every metric and label against a running node.
# Gateways connect to the active node, so session counts are compared with the maximum of any node in the job. Use one job per cluster.
# Severity `page` needs attention now; severity `ticket` needs attention today.
groups:
  - name: twinmesh
    rules:
      - alert: TwinmeshNodeDown
        expr: up{job=~"twinmesh.*"} == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} is down"
          description: "Gateways buffer their reports in their outboxes. Run `twinctl doctor` against the node, then `systemctl status twind`."
      - alert: TwinmeshNodeNotReady
        expr: twinmesh_ready == 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} is not ready to serve requests"
          description: "The node is not the leader and cannot reach an active node. Check its log for failed commits. If the disk is stuck, twinmesh_log_rounds_total stops increasing."
      - alert: TwinmeshSurvivesNoFurtherLoss
        expr: twinmesh_losses_survived == 0 and on (job, instance) twinmesh_nodes > 1
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "One more node failure will stop writes in the cluster led by {{ $labels.instance }}"
          description: "Run `twinctl node list` to see which node is offline or lagging, then restart or replace that node."
      - alert: TwinmeshCellHasNoLeader
        expr: twinmesh_cell_leaderless_seconds_max >= 30
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} has heard no leader of a cell for {{ $value }} s"
          description: "The cell's sites are not served. Run `twinctl doctor`, which names the cell and the remedy."
      - alert: TwinmeshKeepsElecting
        expr: twinmesh_recent_elections > 5
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} saw {{ $value }} leader elections in five minutes"
          description: "Gateways reconnect after each election. Raft heartbeats are arriving late: check the nodes' CPU and disks, and the network between them."
      - alert: TwinmeshRestarts
        expr: resets(twinmesh_uptime_seconds[30m]) >= 3
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} restarted {{ $value }} times in 30 minutes"
          description: "Run `journalctl -u twind` for the cause: a watchdog timeout, lack of memory, or a storage failure."
      - alert: TwinmeshDiskFull
        expr: twinmesh_disk_full == 1
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and writes are refused"
          description: "Reads still work, and no acknowledged write is lost. Free some disk space; writes resume automatically."
      - alert: TwinmeshDiskFillsUp
        expr: predict_linear(twinmesh_disk_free_bytes[6h], 86400) < 0 and twinmesh_disk_free_bytes < 10e9
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "The disk of {{ $labels.instance }} is predicted to be full within a day"
          description: "Free some disk space before writes are refused."
      - alert: TwinmeshRefusesForPressure
        expr: rate(twinmesh_commands_busy_total[5m]) / (rate(twinmesh_commands_total[5m]) + rate(twinmesh_commands_busy_total[5m])) > 0.01
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} is overloaded and refuses {{ $value | humanizePercentage }} of commands"
          description: "Writes arrive faster than the disk can commit them. Compare twinmesh_log_bytes and twinmesh_dirty_bytes with their limits, and check the log write latency."
      - alert: TwinmeshRefusesAlarms
        expr: increase(twinmesh_alarms_busy_total[5m]) > 0
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} is overloaded and refuses alarms from gateways"
          description: "Even the capacity reserved for alarms is used up: the disk is full or stalled. The alarms stay queued in the gateways' outboxes."
      - alert: TwinmeshLogNearBudget
        expr: twinmesh_log_bytes > 0.8 * twinmesh_log_bytes_max
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The Raft log of {{ $labels.instance }} has grown to {{ $value | humanize1024 }}B, over 80% of its limit"
          description: "At the limit, commands are refused. The log is purged only after checkpoints: check whether the disk of the data directory is slow."
      - alert: TwinmeshDirtyNearBudget
        expr: twinmesh_dirty_bytes > 0.8 * twinmesh_dirty_bytes_max
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Checkpoints on {{ $labels.instance }} are falling behind"
          description: "Once twinmesh_dirty_bytes reaches its limit, commands are refused until a checkpoint completes. Check whether the disk is slow."
      - alert: TwinmeshCheckpointsStopped
        expr: twinmesh_dirty_bytes > 0 and rate(twinmesh_checkpoints_total[15m]) == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} has written no checkpoint for 20 minutes; one is due every ten"
          description: "No data is lost, but the Raft log grows until commands are refused, and a restart takes longer. Check the node's disk and log."
      - alert: TwinmeshSlowCommits
        expr: histogram_quantile(0.99, rate(twinmesh_log_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The 99th percentile of commit latency on {{ $labels.instance }} is {{ $value }} s"
          description: "Every acknowledgement waits for a commit. Check whether another process is using the disk, or the flash storage is worn out."
      - alert: TwinmeshChainPoisoned
        expr: increase(twinmesh_chain_poisonings_total[15m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} discarded uncommitted Raft entries {{ $value }} times in 15 minutes"
          description: "A Raft entry failed, so the entries after it were discarded. No acknowledged write is lost, but clients have to retry. The node's log names the entry and the cause."
      - alert: TwinmeshGatewaysLost
        expr: max by (job) (twinmesh_gateway_sessions) < 0.8 * max by (job) (max_over_time(twinmesh_gateway_sessions[1h])) and max by (job) (max_over_time(twinmesh_gateway_sessions[1h])) >= 5
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Only {{ $value }} gateways are connected to {{ $labels.job }}, more than 20% below the last hour's peak"
          description: "Run `twinctl site list` and `twinctl gateway list --site SITE` to find the offline gateways. Check whether a site's WAN or the nodes' network has failed."
      - alert: TwinmeshGatewaysFlap
        expr: rate(twinmesh_quic_sessions_total[10m]) > 0.02 * clamp_min(twinmesh_gateway_sessions, 1)
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Gateways keep reconnecting to {{ $labels.instance }}"
          description: "`twinctl doctor` lists the gateways that reconnected recently. Typical causes are two gateways sharing one credential, or an unreliable link."
      - alert: TwinmeshSessionsRefused
        expr: sum by (instance, code) (rate(twinmesh_sessions_refused_total[10m])) > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} is refusing gateway sessions: {{ $labels.code }}"
          description: "The code bad-credential means that a revoked gateway is still connecting, or that someone is guessing credentials."
      - alert: TwinmeshCertificateDistrusted
        expr: twinmesh_gateways_distrusting > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Gateways at {{ $value }} addresses do not trust the certificate of {{ $labels.instance }}"
          description: "These gateways trust a different CA. `twinctl audit --kind security` shows their addresses, and `twinctl gateway rotate` creates credentials with the current CA."
      - alert: TwinmeshMessagesRefused
        expr: rate(twinmesh_messages_refused_total[10m]) > 0.01 * rate(twinmesh_messages_total[10m]) and rate(twinmesh_messages_refused_total[10m]) > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} is permanently refusing gateway messages"
          description: "Gateways keep refused messages as dead letters, each with the reason. `twinctl gateway list --site SITE` shows the counts."
      - alert: TwinmeshServerErrors
        expr: sum by (instance, route) (rate(twinmesh_http_requests_total{status=~"5..",status!="503"}[5m])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The REST API of {{ $labels.instance }} returns server errors on {{ $labels.route }}"
          description: "The error is on the node's side. Check the node's log for the failed requests."
      - alert: TwinmeshCredentialUsedTwice
        expr: sum by (instance) (increase(twinmesh_security_events_total{event="credential-conflict"}[10m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: "Two gateways are connecting to {{ $labels.instance }} with the same credential"
          description: "`twinctl audit --kind security` shows the credential and the addresses. If one of the gateways is not yours, run `twinctl gateway rotate` with `--overlap 0s`."
      - alert: TwinmeshTokensTried
        expr: sum by (instance) (rate(twinmesh_security_events_total{event=~"token-refused|scope-refused"}[10m])) > 0.2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} is receiving requests with invalid tokens or insufficient scope"
          description: "`twinctl audit --kind security` shows the source addresses. The cause may be an attack, or a program that still uses a revoked token."
      - alert: TwinmeshKeysTried
        expr: sum by (instance) (increase(twinmesh_security_events_total{event="credential-refused"}[10m])) > 30
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} refused {{ $value }} gateway and device credentials in ten minutes"
          description: "`twinctl audit --kind security` shows the credentials and the source addresses. The cause may be an attack, or a removed gateway or device that is still connecting."
      - alert: TwinmeshAuditLost
        expr: increase(twinmesh_audit_lost_total[10m]) > 0
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} is losing audit log entries"
          description: "While the audit log cannot be written, changes to sites, gateways and tokens are refused, and twin updates are not logged. Check for free disk space."
      - alert: TwinmeshAlarmUndelivered
        expr: twinmesh_undelivered_step_age_seconds_max >= 300
        labels:
          severity: page
        annotations:
          summary: "An alarm in a cell that {{ $labels.instance }} leads has reached nobody for {{ $value }} s"
          description: "Neither a step of its policy nor the fallback was accepted. `twinctl doctor` names the alarm, and `twinctl sink list` shows the error."
      - alert: TwinmeshGatewayBacklogOld
        expr: twinmesh_gateway_backlog_age_seconds_max > 600
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "A gateway connected to {{ $labels.instance }} has had a message queued for {{ $value }} s"
          description: "The gateway is connected, but its outbox is not draining. `twinctl doctor` names the gateway. Messages of an unregistered device stay queued until the device is registered."
      - alert: TwinmeshGatewaysOnBattery
        expr: twinmesh_gateways_on_battery > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} gateways connected to {{ $labels.instance }} are running on battery"
          description: "These gateways have lost mains power. `twinctl doctor` names them."
      - alert: TwinmeshCertificateExpires
        expr: twinmesh_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days, or has expired"
          description: "Replace the certificate's files, then run `systemctl reload twind` or restart the node."
      - alert: TwinmeshBackupOld
        expr: time() - max by (job) (max_over_time(twinmesh_last_backup_timestamp_seconds[2d])) > 26 * 3600
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "The cluster {{ $labels.job }} has had no backup for 26 hours"
          description: "Run `twinctl backup` daily, and check that command's output: a backup counts only once it is stored."
      - alert: TwinmeshVersionsDiffer
        expr: count by (job) (count by (job, version) (twinmesh_build_info)) > 1
        for: 6h
        labels:
          severity: ticket
        annotations:
          summary: "The nodes of {{ $labels.job }} have run different versions for six hours"
          description: "Finish the upgrade. New features are refused until every node supports them."
