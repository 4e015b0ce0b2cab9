# Alerts on the nodes of a cluster, or on one by itself. A test holds every metric and label against a running node.
# Gateways have their sessions on the active node, so they are compared with the most that any node of the job had: a job for each cluster.
# severity page: somebody should look now. severity ticket: somebody should look today.
groups:
  - name: twinmesh
    rules:
      - alert: TwinmeshNodeDown
        expr: up{job=~"twinmesh.*"} == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
          description: "Gateways keep what they report in their outboxes. Run `twinctl doctor` against the node, then `systemctl status twind`."
      - alert: TwinmeshNodeNotReady
        expr: twinmesh_ready == 0
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} would answer no request"
          description: "It leads nobody, and reaches no active node. Look at the node's log for why its chain broke; a stuck disk shows as log rounds that stop."
      - alert: TwinmeshSurvivesNoFurtherLoss
        expr: twinmesh_losses_survived == 0 and on (job, instance) twinmesh_nodes > 1
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "Writes stop with the loss of one more node of the cluster that {{ $labels.instance }} leads"
          description: "`twinctl node ls` says which node is away or lags. Start it again, or replace it."
      - alert: TwinmeshKeepsElecting
        expr: twinmesh_recent_elections > 5
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} saw {{ $value }} leaders elected in five minutes"
          description: "Gateways connect anew each time. Heartbeats come late: look at the nodes' CPU and disks, and at the network between them."
      - alert: TwinmeshRestarts
        expr: resets(twinmesh_uptime_seconds[30m]) >= 3
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} was started {{ $value }} times in half an hour"
          description: "`journalctl -u twind` says why: the watchdog, memory, or a storage failure."
      - alert: TwinmeshDiskFull
        expr: twinmesh_disk_full == 1
        for: 30s
        labels:
          severity: page
        annotations:
          summary: "The disk of {{ $labels.instance }} has no room: writes are refused"
          description: "Reads go on, and nothing that was acknowledged is lost. Make room; writes are taken again by themselves."
      - alert: TwinmeshDiskFillsUp
        expr: predict_linear(twinmesh_disk_free_bytes[6h], 86400) < 0 and twinmesh_disk_free_bytes < 10e9
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day if this goes on"
          description: "Make room before writes are refused."
      - alert: TwinmeshRefusesForPressure
        expr: rate(twinmesh_commands_busy_total[5m]) / (rate(twinmesh_commands_total[5m]) + rate(twinmesh_commands_busy_total[5m])) > 0.01
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} refuses {{ $value | humanizePercentage }} of what it is given, for want of budget"
          description: "More comes in than the disk takes. Compare log and dirty bytes with their budgets, and the time of a log round."
      - alert: TwinmeshRefusesAlarms
        expr: increase(twinmesh_alarms_busy_total[5m]) > 0
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} refuses alarms of gateways for want of budget"
          description: "Even what is kept for alarms is used up: the disk is full or stands still. The alarms wait in the gateways' outboxes."
      - alert: TwinmeshLogNearBudget
        expr: twinmesh_log_bytes > 0.8 * twinmesh_log_bytes_max
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The log of {{ $labels.instance }} is at {{ $value | humanize1024 }}B and is not purged"
          description: "Past its budget commands are refused. The log waits for checkpoints: is the disk of the data directory slow?"
      - alert: TwinmeshDirtyNearBudget
        expr: twinmesh_dirty_bytes > 0.8 * twinmesh_dirty_bytes_max
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "Checkpoints of {{ $labels.instance }} do not keep up"
          description: "Past the budget commands are refused until a checkpoint is done."
      - alert: TwinmeshCheckpointsStopped
        expr: twinmesh_dirty_bytes > 0 and rate(twinmesh_checkpoints_total[5m]) == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Node {{ $labels.instance }} has written no checkpoint for five minutes"
          description: "Nothing is lost, but the log grows until commands are refused, and a restart takes longer."
      - alert: TwinmeshSlowCommits
        expr: histogram_quantile(0.99, rate(twinmesh_log_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "One in a hundred commits of {{ $labels.instance }} takes longer than {{ $value }} s"
          description: "Every acknowledgement waits for a commit. Is something else using the disk, or is the flash worn out?"
      - alert: TwinmeshChainPoisoned
        expr: increase(twinmesh_chain_poisonings_total[15m]) > 2
        labels:
          severity: ticket
        annotations:
          summary: "The chain of {{ $labels.instance }} broke {{ $value }} times in a quarter of an hour"
          description: "Nothing acknowledged is lost, but clients wait and try again. The node's log says which entry, and why."
      - alert: TwinmeshGatewaysLost
        expr: max by (job) (twinmesh_gateway_sessions) < 0.8 * max by (job) (max_over_time(twinmesh_gateway_sessions[1h])) and max by (job) (max_over_time(twinmesh_gateway_sessions[1h])) >= 5
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "Only {{ $value }} gateways are connected to the nodes of {{ $labels.job }}, a fifth fewer than within the last hour"
          description: "`twinctl site ls` and `twinctl gateway ls --site SITE` say which. Is it one site's WAN, or that of the nodes?"
      - alert: TwinmeshGatewaysFlap
        expr: rate(twinmesh_quic_sessions_total[10m]) > 0.02 * clamp_min(twinmesh_gateway_sessions, 1)
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Gateways of {{ $labels.instance }} connect again and again"
          description: "`twinctl doctor` names those that did so lately. Two boxes with one credential do this, and so does a bad link."
      - alert: TwinmeshSessionsRefused
        expr: sum by (instance, code) (rate(twinmesh_sessions_refused_total[10m])) > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} refuses sessions: {{ $labels.code }}"
          description: "bad-credential: a revoked gateway still tries, or somebody tries credentials."
      - alert: TwinmeshCertificateDistrusted
        expr: twinmesh_gateways_distrusting > 0
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Gateways at {{ $value }} addresses refuse the certificate of {{ $labels.instance }}"
          description: "They trust another CA: `twinctl audit --kind security` says where they are, `twinctl gateway rotate` makes credentials with the present one."
      - alert: TwinmeshMessagesRefused
        expr: rate(twinmesh_messages_refused_total[10m]) > 0.01 * rate(twinmesh_messages_total[10m]) and rate(twinmesh_messages_refused_total[10m]) > 0.1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Node {{ $labels.instance }} refuses messages for good"
          description: "They become dead letters of their gateways, which say why: `twinctl gateway ls --site SITE` counts them."
      - alert: TwinmeshServerErrors
        expr: sum by (instance, route) (rate(twinmesh_http_requests_total{status=~"5..",status!="503"}[5m])) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "The REST of {{ $labels.instance }} fails at {{ $labels.route }}"
          description: "This is an error of the node. Its log has the request."
      - alert: TwinmeshCredentialUsedTwice
        expr: sum by (instance) (increase(twinmesh_security_events_total{event="credential-conflict"}[10m])) > 0
        labels:
          severity: ticket
        annotations:
          summary: "Two gateways come to {{ $labels.instance }} with one credential"
          description: "`twinctl audit --kind security` says which, and from where. If one is not yours: `twinctl gateway rotate` with `--overlap 0s`."
      - alert: TwinmeshTokensTried
        expr: sum by (instance) (rate(twinmesh_security_events_total{event=~"token-refused|scope-refused"}[10m])) > 0.2
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "Somebody shows {{ $labels.instance }} tokens that are none, or that may not do what they ask"
          description: "`twinctl audit --kind security` says from where. A revoked token that a program still uses looks the same."
      - alert: TwinmeshKeysTried
        expr: sum by (instance) (increase(twinmesh_security_events_total{event="credential-refused"}[10m])) > 30
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} wrong keys of gateways and devices came to {{ $labels.instance }} within ten minutes"
          description: "`twinctl audit --kind security` says whose, and from where. One that was removed and still tries looks the same."
      - alert: TwinmeshAuditLost
        expr: increase(twinmesh_audit_lost_total[10m]) > 0
        labels:
          severity: page
        annotations:
          summary: "The audit log of {{ $labels.instance }} loses lines"
          description: "Changes of sites, gateways and tokens are refused while it cannot be written; steering goes on unlogged. Has the disk room?"
      - alert: TwinmeshGatewayBacklogOld
        expr: twinmesh_gateway_backlog_age_seconds_max > 600
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "A gateway at {{ $labels.instance }} holds a message for {{ $value }} s"
          description: "It is connected and does not get rid of it. `twinctl doctor` says which; a device that waits to be registered holds its own messages."
      - alert: TwinmeshGatewaysOnBattery
        expr: twinmesh_gateways_on_battery > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} gateways of {{ $labels.instance }} run on their batteries"
          description: "`twinctl doctor` says which: their power is gone."
