# Series that lead to each alert, the last moment at which it is quiet, and the first at which it fires. In the namespace `other` is
# another mesh, which is well all the time.
rule_files: [mesh.json]
evaluation_interval: 1m
tests:
  # MeshMetricsAbsent
  - interval: 1m
    input_series:
      - series: 'build_info{namespace="default",job="orders"}'
        values: '1x9 stale'
      - series: 'build_info{namespace="other",job="orders"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 13m
        alertname: MeshMetricsAbsent
        exp_alerts: []
      - eval_time: 16m
        alertname: MeshMetricsAbsent
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: default
            exp_annotations:
              summary: "Prometheus sees no service of the mesh at all."
              runbook_url: docs/runbooks/README.md#meshmetricsabsent
  # MeshBrokerAwayForAll
  - interval: 1m
    input_series:
      - series: 'broker_connected{namespace="default",job="orders"}'
        values: '1 0x9'
      - series: 'broker_connected{namespace="default",job="payments"}'
        values: '1 1 0x8'
      - series: 'broker_connected{namespace="other",job="orders"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 2m
        alertname: MeshBrokerAwayForAll
        exp_alerts: []
      - eval_time: 3m
        alertname: MeshBrokerAwayForAll
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: default
            exp_annotations:
              summary: "No service gets an answer from NATS; events wait in their outboxes."
              runbook_url: docs/runbooks/README.md#meshbrokerawayforall
  # MeshPublishesNothing
  - interval: 1m
    input_series:
      - series: 'outbox_oldest_pending_seconds{namespace="default",job="orders"}'
        values: '0+60x20'
      - series: 'relay_published_total{namespace="default",job="orders"}'
        values: '100x20'
      - series: 'relay_published_total{namespace="default",job="payments"}'
        values: '7x20'
      - series: 'relay_published_total{namespace="other",job="orders"}'
        values: '0+60x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshPublishesNothing
        exp_alerts: []
      - eval_time: 6m
        alertname: MeshPublishesNothing
        exp_alerts:
          - exp_labels:
              severity: critical
              namespace: default
            exp_annotations:
              summary: "Events wait in outboxes and no relay is publishing."
              runbook_url: docs/runbooks/README.md#meshpublishesnothing
  # MeshStreamFilling. The forecast falls below a week in minute 10.
  - interval: 1m
    input_series:
      - series: 'stream_full_in_seconds{namespace="default",job="orders"}'
        values: '700000x9 600000x20'
      - series: 'stream_used_ratio{namespace="default",job="orders"}'
        values: '0.5x30'
    alert_rule_test:
      - eval_time: 24m
        alertname: MeshStreamFilling
        exp_alerts: []
      - eval_time: 25m
        alertname: MeshStreamFilling
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: default
            exp_annotations:
              summary: "The stream is over 90 % full, or will be full within a week, and every flow then stops."
              runbook_url: docs/runbooks/README.md#meshstreamfilling
  # MeshStreamFilling. The stream hardly grows, and is nearly full.
  - interval: 1m
    input_series:
      - series: 'stream_full_in_seconds{namespace="default",job="orders"}'
        values: '9000000x30'
      - series: 'stream_used_ratio{namespace="default",job="orders"}'
        values: '0.97x30'
    alert_rule_test:
      - eval_time: 14m
        alertname: MeshStreamFilling
        exp_alerts: []
      - eval_time: 15m
        alertname: MeshStreamFilling
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: default
            exp_annotations:
              summary: "The stream is over 90 % full, or will be full within a week, and every flow then stops."
              runbook_url: docs/runbooks/README.md#meshstreamfilling
  # MeshStreamReplicaBehind. A restart of five minutes does not count, and the outage begins in minute 10.
  - interval: 1m
    input_series:
      - series: 'stream_replicas_behind{namespace="default",job="orders"}'
        values: '1x4 0x4 1x20'
    alert_rule_test:
      - eval_time: 19m
        alertname: MeshStreamReplicaBehind
        exp_alerts: []
      - eval_time: 20m
        alertname: MeshStreamReplicaBehind
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: default
            exp_annotations:
              summary: "A replica of the stream is offline or behind."
              runbook_url: docs/runbooks/README.md#meshstreamreplicabehind
  # MeshCertificateExpiring. Time begins at 0, and the server's certificate expires after 30 days and 10 minutes.
  - interval: 1m
    input_series:
      - series: 'nats_certificate_expiry_timestamp_seconds{namespace="default",job="orders",certificate="server"}'
        values: '2592600x30'
      - series: 'nats_certificate_expiry_timestamp_seconds{namespace="default",job="payments",certificate="server"}'
        values: '2592600x30'
      - series: 'nats_certificate_expiry_timestamp_seconds{namespace="default",job="orders",certificate="authority"}'
        values: '31536000x30'
      - series: 'nats_certificate_expiry_timestamp_seconds{namespace="other",job="orders",certificate="authority"}'
        values: '60x30'
    alert_rule_test:
      - eval_time: 25m
        alertname: MeshCertificateExpiring
        exp_alerts: []
      - eval_time: 26m
        alertname: MeshCertificateExpiring
        exp_alerts:
          - exp_labels:
              severity: warning
              namespace: default
              certificate: server
            exp_annotations:
              summary: "A certificate of the connection to NATS expires within 30 days."
              runbook_url: docs/runbooks/README.md#meshcertificateexpiring
