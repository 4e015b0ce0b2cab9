# Checks that every alert fires for a failing node, and that none fires for a healthy one.
#
#   promtool test rules ops/deploy/prometheus/alerts_test.yml
#
# Another test checks these series against the metrics of a running node. One sample per minute, for eight hours.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      # A node on which everything fails.
      - series: 'up{job="twinmesh", instance="bad"}'
        values: '0x480'
      - series: 'twinmesh_ready{job="twinmesh", instance="bad"}'
        values: '0x480'
      - series: 'twinmesh_cell_leaderless_seconds_max{job="twinmesh", instance="bad"}'
        values: '30x480'
      - series: 'twinmesh_losses_survived{job="twinmesh", instance="bad"}'
        values: '0x480'
      - series: 'twinmesh_recent_elections{job="twinmesh", instance="bad"}'
        values: '6x480'
      - series: 'twinmesh_nodes{job="twinmesh", instance="bad"}'
        values: '3x480'
      - series: 'twinmesh_uptime_seconds{job="twinmesh", instance="bad"}'
        values: '0+60x419 0+60x9 0+60x9 0+60x9 0+60x9 0+60x9 0+60x9 0'
      - series: 'twinmesh_disk_full{job="twinmesh", instance="bad"}'
        values: '1x480'
      - series: 'twinmesh_disk_free_bytes{job="twinmesh", instance="bad"}'
        values: '50000000000-100000000x480'
      - series: 'twinmesh_commands_total{job="twinmesh", instance="bad"}'
        values: '0+600x480'
      - series: 'twinmesh_commands_busy_total{job="twinmesh", instance="bad"}'
        values: '0+60x480'
      - series: 'twinmesh_alarms_busy_total{job="twinmesh", instance="bad"}'
        values: '0+1x480'
      - series: 'twinmesh_log_bytes{job="twinmesh", instance="bad"}'
        values: '900x480'
      - series: 'twinmesh_log_bytes_max{job="twinmesh", instance="bad"}'
        values: '1000x480'
      - series: 'twinmesh_dirty_bytes{job="twinmesh", instance="bad"}'
        values: '900x480'
      - series: 'twinmesh_dirty_bytes_max{job="twinmesh", instance="bad"}'
        values: '1000x480'
      - series: 'twinmesh_checkpoints_total{job="twinmesh", instance="bad"}'
        values: '7x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="bad", le="0.1"}'
        values: '0+50x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="bad", le="0.5"}'
        values: '0+60x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="bad", le="2.0"}'
        values: '0+90x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="bad", le="+Inf"}'
        values: '0+100x480'
      - series: 'twinmesh_chain_poisonings_total{job="twinmesh", instance="bad"}'
        values: '0+1x480'
      - series: 'twinmesh_gateway_sessions{job="twinmesh", instance="bad"}'
        values: '100x459 50x20'
      - series: 'twinmesh_quic_sessions_total{job="twinmesh", instance="bad"}'
        values: '0+600x480'
      - series: 'twinmesh_sessions_refused_total{job="twinmesh", instance="bad", code="bad-credential"}'
        values: '0+60x480'
      - series: 'twinmesh_gateways_distrusting{job="twinmesh", instance="bad"}'
        values: '3x480'
      - series: 'twinmesh_messages_total{job="twinmesh", instance="bad"}'
        values: '0+600x480'
      - series: 'twinmesh_messages_refused_total{job="twinmesh", instance="bad"}'
        values: '0+60x480'
      - series: 'twinmesh_http_requests_total{job="twinmesh", instance="bad", method="GET", route="/api/v1/twins/{id}", status="500"}'
        values: '0+1x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="bad", event="credential-conflict"}'
        values: '0+1x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="bad", event="token-refused"}'
        values: '0+60x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="bad", event="credential-refused"}'
        values: '0+60x480'
      - series: 'twinmesh_audit_lost_total{job="twinmesh", instance="bad"}'
        values: '0+1x480'
      - series: 'twinmesh_gateway_backlog_age_seconds_max{job="twinmesh", instance="bad"}'
        values: '700x480'
      - series: 'twinmesh_gateways_on_battery{job="twinmesh", instance="bad"}'
        values: '1x480'
      # A healthy node.
      - series: 'up{job="twinmesh", instance="well"}'
        values: '1x480'
      - series: 'twinmesh_ready{job="twinmesh", instance="well"}'
        values: '1x480'
      - series: 'twinmesh_cell_leaderless_seconds_max{job="twinmesh", instance="well"}'
        values: '2x480'
      - series: 'twinmesh_losses_survived{job="twinmesh", instance="well"}'
        values: '1x480'
      - series: 'twinmesh_recent_elections{job="twinmesh", instance="well"}'
        values: '5x480'
      - series: 'twinmesh_nodes{job="twinmesh", instance="well"}'
        values: '3x480'
      - series: 'twinmesh_uptime_seconds{job="twinmesh", instance="well"}'
        values: '0+60x480'
      - series: 'twinmesh_disk_full{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_disk_free_bytes{job="twinmesh", instance="well"}'
        values: '50000000000x480'
      - series: 'twinmesh_commands_total{job="twinmesh", instance="well"}'
        values: '0+600x480'
      - series: 'twinmesh_commands_busy_total{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_alarms_busy_total{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_log_bytes{job="twinmesh", instance="well"}'
        values: '100x480'
      - series: 'twinmesh_log_bytes_max{job="twinmesh", instance="well"}'
        values: '1000x480'
      - series: 'twinmesh_dirty_bytes{job="twinmesh", instance="well"}'
        values: '100x480'
      - series: 'twinmesh_dirty_bytes_max{job="twinmesh", instance="well"}'
        values: '1000x480'
      - series: 'twinmesh_checkpoints_total{job="twinmesh", instance="well"}'
        values: '0+10x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="well", le="0.1"}'
        values: '0+100x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="well", le="0.5"}'
        values: '0+100x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="well", le="2.0"}'
        values: '0+100x480'
      - series: 'twinmesh_log_commit_duration_seconds_bucket{job="twinmesh", instance="well", le="+Inf"}'
        values: '0+100x480'
      - series: 'twinmesh_chain_poisonings_total{job="twinmesh", instance="well"}'
        values: '0x480'
      # Fewer sessions than the other node ever has: both nodes belong to one cluster here.
      - series: 'twinmesh_gateway_sessions{job="twinmesh", instance="well"}'
        values: '10x480'
      - series: 'twinmesh_quic_sessions_total{job="twinmesh", instance="well"}'
        values: '100x480'
      - series: 'twinmesh_sessions_refused_total{job="twinmesh", instance="well", code="bad-credential"}'
        values: '0x480'
      - series: 'twinmesh_gateways_distrusting{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_messages_total{job="twinmesh", instance="well"}'
        values: '0+600x480'
      - series: 'twinmesh_messages_refused_total{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_http_requests_total{job="twinmesh", instance="well", method="GET", route="/api/v1/twins/{id}", status="200"}'
        values: '0+60x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="well", event="credential-conflict"}'
        values: '0x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="well", event="token-refused"}'
        values: '0x480'
      - series: 'twinmesh_security_events_total{job="twinmesh", instance="well", event="credential-refused"}'
        values: '0+1x480'
      - series: 'twinmesh_audit_lost_total{job="twinmesh", instance="well"}'
        values: '0x480'
      - series: 'twinmesh_gateway_backlog_age_seconds_max{job="twinmesh", instance="well"}'
        values: '2x480'
      - series: 'twinmesh_gateways_on_battery{job="twinmesh", instance="well"}'
        values: '0x480'
    promql_expr_test:
      - expr: count by (instance, alertname) (ALERTS{alertstate="firing"})
        eval_time: 8h
        exp_samples:
          - labels: '{instance="bad", alertname="TwinmeshNodeDown"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshNodeNotReady"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshSurvivesNoFurtherLoss"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshCellHasNoLeader"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshKeepsElecting"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshRestarts"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshDiskFull"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshDiskFillsUp"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshRefusesForPressure"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshRefusesAlarms"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshLogNearBudget"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshDirtyNearBudget"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshCheckpointsStopped"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshSlowCommits"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshChainPoisoned"}'
            value: 1
          # Cluster-wide alerts.
          - labels: '{alertname="TwinmeshGatewaysLost"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshGatewaysFlap"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshSessionsRefused"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshCertificateDistrusted"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshMessagesRefused"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshServerErrors"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshCredentialUsedTwice"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshTokensTried"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshKeysTried"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshAuditLost"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshGatewayBacklogOld"}'
            value: 1
          - labels: '{instance="bad", alertname="TwinmeshGatewaysOnBattery"}'
            value: 1
  # Leadership moves away and back, as in a rolling restart, and all gateways follow. Prometheus briefly sees sessions on both nodes.
  - interval: 1m
    input_series:
      - series: 'twinmesh_gateway_sessions{job="moved", instance="n1"}'
        values: '100x120 0x30 100x30'
      - series: 'twinmesh_gateway_sessions{job="moved", instance="n2"}'
        values: '0x119 100x31 0x30'
      # The same, but only half of the gateways follow.
      - series: 'twinmesh_gateway_sessions{job="lost", instance="n1"}'
        values: '100x120 0x60'
      - series: 'twinmesh_gateway_sessions{job="lost", instance="n2"}'
        values: '0x119 50x61'
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 140m
        exp_samples:
          - labels: '{job="lost", alertname="TwinmeshGatewaysLost"}'
            value: 1
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 170m
        exp_samples:
          - labels: '{job="lost", alertname="TwinmeshGatewaysLost"}'
            value: 1
  # A neglected cluster, and one whose node restarts after its backup and is upgraded within an hour.
  - interval: 5m
    input_series:
      - series: 'twinmesh_certificate_expiry_timestamp_seconds{job="neglected", instance="n1", certificate="rest"}'
        values: '1300000x360'
      - series: 'twinmesh_last_backup_timestamp_seconds{job="neglected", instance="n1"}'
        values: '0x360'
      - series: 'twinmesh_build_info{job="neglected", instance="n1", version="1"}'
        values: '1x360'
      - series: 'twinmesh_build_info{job="neglected", instance="n2", version="2"}'
        values: '1x360'
      - series: 'twinmesh_certificate_expiry_timestamp_seconds{job="tended", instance="n1", certificate="rest"}'
        values: '1400000x360'
      - series: 'twinmesh_last_backup_timestamp_seconds{job="tended", instance="n1"}'
        values: '0x119 36000x11 0x228'
      - series: 'twinmesh_build_info{job="tended", instance="n1", version="1"}'
        values: '1x360'
      - series: 'twinmesh_build_info{job="tended", instance="n2", version="2"}'
        values: '_x348 1x12'
    promql_expr_test:
      - expr: count by (job, alertname) (ALERTS{alertstate="firing"})
        eval_time: 30h
        exp_samples:
          - labels: '{job="neglected", alertname="TwinmeshCertificateExpires"}'
            value: 1
          - labels: '{job="neglected", alertname="TwinmeshBackupOld"}'
            value: 1
          - labels: '{job="neglected", alertname="TwinmeshVersionsDiffer"}'
            value: 1
  # A step that is accepted after four minutes, and one that is not.
  - interval: 1m
    input_series:
      - series: 'twinmesh_undelivered_step_age_seconds_max{job="slow", instance="n1"}'
        values: '0+60x4 0x5'
      - series: 'twinmesh_undelivered_step_age_seconds_max{job="undelivered", instance="n1"}'
        values: '0+60x10'
    promql_expr_test:
      - expr: count by (job, alertname) (count_over_time(ALERTS{alertstate="firing"}[10m]))
        eval_time: 5m
        exp_samples:
          - labels: '{job="undelivered", alertname="TwinmeshAlarmUndelivered"}'
            value: 1
