# Series that lead to each alert, the last moment at which it is quiet, and the first at which it fires.
rule_files: [service.json]
evaluation_interval: 1m
tests:
  # MeshServiceAbsent
  - interval: 1m
    input_series:
      - series: 'build_info{namespace="default",job="orders",service="orders"}'
        values: '1x9 stale'
      # Who publishes is not who serves.
      - series: 'build_info{namespace="default",job="orders-relay",service="orders"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 13m
        alertname: MeshServiceAbsent
        exp_alerts: []
      - eval_time: 16m
        alertname: MeshServiceAbsent
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
              job: orders
            exp_annotations:
              summary: "No pod of orders is seen by Prometheus."
              runbook_url: docs/runbooks/README.md#meshserviceabsent
  # MeshOutboxStalled
  - interval: 1m
    input_series:
      - series: 'outbox_oldest_pending_seconds{namespace="default",job="orders",pod="a"}'
        values: '0 0 61+60x10'
      - series: 'outbox_oldest_pending_seconds{namespace="default",job="orders",pod="b"}'
        values: '0 0 61+60x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: MeshOutboxStalled
        exp_alerts: []
      - eval_time: 5m
        alertname: MeshOutboxStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "A committed event of orders has been unpublished for 4m 1s."
              runbook_url: docs/runbooks/README.md#meshoutboxstalled
  # MeshOutboxBacklog
  - interval: 1m
    input_series:
      - series: 'outbox_pending_count{namespace="default",job="orders"}'
        values: '10000+100x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshOutboxBacklog
        exp_alerts: []
      - eval_time: 20m
        alertname: MeshOutboxBacklog
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "The outbox of orders holds 12k events and is growing."
              runbook_url: docs/runbooks/README.md#meshoutboxbacklog
  # MeshOutboxGivenUp
  - interval: 1m
    input_series:
      - series: 'outbox_failed_count{namespace="default",job="orders",pod="a"}'
        values: '0 2x5'
      - series: 'outbox_failed_count{namespace="default",job="orders",pod="b"}'
        values: '0 2x5'
    alert_rule_test:
      - eval_time: 1m
        alertname: MeshOutboxGivenUp
        exp_alerts: []
      - eval_time: 2m
        alertname: MeshOutboxGivenUp
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "The relay of orders has exhausted its retries for 2 events; their keys are blocked."
              runbook_url: docs/runbooks/README.md#meshoutboxgivenup
  # MeshRelayFailing
  - interval: 1m
    input_series:
      - series: 'relay_failures_total{namespace="default",job="orders",reason="timeout"}'
        values: '0+3x20'
      - series: 'relay_published_total{namespace="default",job="orders",method="batch"}'
        values: '100x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshRelayFailing
        exp_alerts: []
      - eval_time: 8m
        alertname: MeshRelayFailing
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "The relay of orders fails on every publish."
              runbook_url: docs/runbooks/README.md#meshrelayfailing
  # MeshConsumerLagHigh
  - interval: 1m
    input_series:
      - series: 'consumer_pending{namespace="default",job="orders"}'
        values: '5001x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshConsumerLagHigh
        exp_alerts: []
      - eval_time: 11m
        alertname: MeshConsumerLagHigh
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "5.001k events are pending for orders."
              runbook_url: docs/runbooks/README.md#meshconsumerlaghigh
  # MeshConsumerStalled
  - interval: 1m
    input_series:
      - series: 'consumer_pending{namespace="default",job="orders"}'
        values: '1x30'
      - series: 'inbox_lag_seconds_count{namespace="default",job="orders",subscriber="confirm-order"}'
        values: '0+10x9 90x30'
      # What time makes due goes on.
      - series: 'verdicts_total{namespace="default",job="orders",verdict="compensated",subscriber="order-deadline"}'
        values: '0+10x40'
    alert_rule_test:
      - eval_time: 15m
        alertname: MeshConsumerStalled
        exp_alerts: []
      - eval_time: 26m
        alertname: MeshConsumerStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "Events are pending for orders and none is being completed."
              runbook_url: docs/runbooks/README.md#meshconsumerstalled
  # MeshRetryRateHigh
  - interval: 1m
    input_series:
      - series: 'verdicts_total{namespace="default",job="orders",verdict="retry",subscriber="confirm-order"}'
        values: '0+3x40'
      - series: 'verdicts_total{namespace="default",job="orders",verdict="handled",subscriber="confirm-order"}'
        values: '0+7x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshRetryRateHigh
        exp_alerts: []
      - eval_time: 25m
        alertname: MeshRetryRateHigh
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              subscriber: confirm-order
              namespace: default
            exp_annotations:
              summary: "30% of the deliveries to confirm-order of orders are being retried."
              runbook_url: docs/runbooks/README.md#meshretryratehigh
  # MeshDeadLetters
  - interval: 1m
    input_series:
      # What goes on by itself wakes nobody: a mail may wait for a day until there is room for it.
      - series: 'dead_letter_count{namespace="default",job="orders",state="parked",needs="nobody",pod="a"}'
        values: '7x10'
      - series: 'dead_letter_count{namespace="default",job="orders",state="parked",needs="person",pod="a"}'
        values: '0x4 1x5'
      - series: 'dead_letter_count{namespace="default",job="orders",state="dead",needs="person",pod="a"}'
        values: '0x4 2x5'
      # A build that does not tell the two apart.
      - series: 'dead_letter_count{namespace="default",job="orders",state="dead",pod="b"}'
        values: '0x4 2x5'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshDeadLetters
        exp_alerts: []
      - eval_time: 6m
        alertname: MeshDeadLetters
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "orders has 3 dead letters that need a person."
              runbook_url: docs/runbooks/README.md#meshdeadletters
  # MeshFlowsStuck
  - interval: 1m
    input_series:
      - series: 'saga_stuck_count{namespace="default",job="orders"}'
        values: '4x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshFlowsStuck
        exp_alerts: []
      - eval_time: 5m
        alertname: MeshFlowsStuck
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "4 flows of orders are past their deadline and not finished."
              runbook_url: docs/runbooks/README.md#meshflowsstuck
  # MeshStreamLostFacts
  - interval: 1m
    input_series:
      - series: 'reconcile_republished_total{namespace="default",job="orders"}'
        values: '0x5 3x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshStreamLostFacts
        exp_alerts: []
      - eval_time: 7m
        alertname: MeshStreamLostFacts
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "The stream lost events of orders; they were republished."
              runbook_url: docs/runbooks/README.md#meshstreamlostfacts
  # MeshStreamLostFacts: found before Prometheus first looked
  - interval: 1m
    input_series:
      - series: 'reconcile_republished_total{namespace="default",job="orders",pod="a"}'
        values: '_x5 100x20'
      - series: 'reconcile_republished_total{namespace="default",job="orders",pod="b"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshStreamLostFacts
        exp_alerts: []
      - eval_time: 7m
        alertname: MeshStreamLostFacts
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "The stream lost events of orders; they were republished."
              runbook_url: docs/runbooks/README.md#meshstreamlostfacts
  # MeshCheckFails
  - interval: 1m
    input_series:
      - series: 'readiness_check{namespace="default",job="orders",pod="a",check="consumer"}'
        values: '1 0x10'
      - series: 'readiness_check{namespace="default",job="orders",pod="b",check="consumer"}'
        values: '1x11'
      - series: 'readiness_check{namespace="default",job="orders",pod="b",check="broker"}'
        values: '0x11'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshCheckFails
        exp_alerts: []
      - eval_time: 7m
        alertname: MeshCheckFails
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              check: consumer
              namespace: default
            exp_annotations:
              summary: "A pod of orders has failed a readiness check for five minutes: consumer."
              runbook_url: docs/runbooks/README.md#meshcheckfails
  # MeshStreamNotVerified
  - interval: 1m
    input_series:
      - series: 'reconcile_verified_age_seconds{namespace="default",job="orders",pod="a"}'
        values: '3601x10'
      - series: 'reconcile_verified_age_seconds{namespace="default",job="orders",pod="b"}'
        values: '7000x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshStreamNotVerified
        exp_alerts: []
      - eval_time: 5m
        alertname: MeshStreamNotVerified
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "The outbox of orders has not been reconciled with the stream for 1h 0m 1s."
              runbook_url: docs/runbooks/README.md#meshstreamnotverified
  # MeshBrokerAway
  - interval: 1m
    input_series:
      - series: 'broker_connected{namespace="default",job="orders",pod="a"}'
        values: '1 0x5'
      - series: 'broker_connected{namespace="default",job="orders",pod="b"}'
        values: '1x6'
    alert_rule_test:
      - eval_time: 2m
        alertname: MeshBrokerAway
        exp_alerts: []
      - eval_time: 3m
        alertname: MeshBrokerAway
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "A pod of orders gets no answer from NATS."
              runbook_url: docs/runbooks/README.md#meshbrokeraway
  # MeshDatabaseBusy
  - interval: 1m
    input_series:
      - series: 'database_pool_wait_seconds_bucket{namespace="default",job="orders",le="1"}'
        values: '0+50x40'
      - series: 'database_pool_wait_seconds_bucket{namespace="default",job="orders",le="2.5"}'
        values: '0+100x40'
      - series: 'database_pool_wait_seconds_bucket{namespace="default",job="orders",le="+Inf"}'
        values: '0+100x40'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshDatabaseBusy
        exp_alerts: []
      - eval_time: 25m
        alertname: MeshDatabaseBusy
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "The p99 wait of orders for a database connection is over a second."
              runbook_url: docs/runbooks/README.md#meshdatabasebusy
  # MeshTransactionOld
  - interval: 1m
    input_series:
      - series: 'database_oldest_transaction_seconds{namespace="default",job="orders",pod="a"}'
        values: '0+60x20'
      # This one was started later, and is not told how old the transaction is.
      - series: 'database_oldest_transaction_seconds{namespace="default",job="orders",pod="b"}'
        values: '_x10 0+60x10'
    alert_rule_test:
      - eval_time: 15m
        alertname: MeshTransactionOld
        exp_alerts: []
      - eval_time: 16m
        alertname: MeshTransactionOld
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "A transaction in the database of orders has been open for 16m 0s."
              runbook_url: docs/runbooks/README.md#meshtransactionold
  # MeshEventIdConflict
  - interval: 1m
    input_series:
      - series: 'inbox_id_conflicts_total{namespace="default",job="orders",subscriber="confirm"}'
        values: '0x5 1x10'
      - series: 'inbox_duplicates_total{namespace="default",job="orders",subscriber="cancel"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshEventIdConflict
        exp_alerts: []
      - eval_time: 7m
        alertname: MeshEventIdConflict
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
              subscriber: confirm
            exp_annotations:
              summary: "orders dead-lettered an event whose id was used before for other content: confirm."
              runbook_url: docs/runbooks/README.md#mesheventidconflict
  # MeshBackgroundWorkFailing
  - interval: 1m
    input_series:
      - series: 'background_task_failing{namespace="default",job="orders",task="janitor"}'
        values: '1x20'
      - series: 'background_task_failing{namespace="default",job="orders",task="gauges"}'
        values: '1x5 0x15'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshBackgroundWorkFailing
        exp_alerts: []
      - eval_time: 11m
        alertname: MeshBackgroundWorkFailing
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
              task: janitor
            exp_annotations:
              summary: "Background work of orders has failed on every run for ten minutes: janitor."
              runbook_url: docs/runbooks/README.md#meshbackgroundworkfailing
  # MeshDatabaseRolledBack
  - interval: 1m
    input_series:
      - series: 'database_rolled_back{namespace="default",job="orders"}'
        values: '0x5 1x5'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshDatabaseRolledBack
        exp_alerts: []
      - eval_time: 6m
        alertname: MeshDatabaseRolledBack
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
            exp_annotations:
              summary: "The database of orders went back in time; lost work is redone from the stream."
              runbook_url: docs/runbooks/README.md#meshdatabaserolledback
  # MeshRetentionUnknown
  - interval: 1m
    input_series:
      - series: 'janitor_failures_total{namespace="default",job="orders",reason="retention"}'
        values: '0x5 1x10'
      - series: 'janitor_failures_total{namespace="default",job="orders",reason="held"}'
        values: '0+1x20'
    alert_rule_test:
      - eval_time: 4m
        alertname: MeshRetentionUnknown
        exp_alerts: []
      - eval_time: 7m
        alertname: MeshRetentionUnknown
        exp_alerts:
          - exp_labels:
              severity: warning
              service: orders
              namespace: default
            exp_annotations:
              summary: "The stream's retention has outgrown the configured inbox retention of orders."
              runbook_url: docs/runbooks/README.md#meshretentionunknown
  # MeshRolloutStalled: the new pod of one subscriber becomes ready, and that of the other never does.
  - interval: 1m
    input_series:
      - series: 'subscriber_awaited_seconds{namespace="default",job="orders",pod="old",subscriber="audit"}'
        values: '0+60x5'
      - series: 'subscriber_awaited_seconds{namespace="default",job="orders",pod="old",subscriber="mail"}'
        values: '0+60x5'
      - series: 'subscriber_awaited_seconds{namespace="default",job="orders",pod="new",subscriber="mail"}'
        values: '_ 0x4'
    alert_rule_test:
      - eval_time: 1m
        alertname: MeshRolloutStalled
        exp_alerts: []
      - eval_time: 2m
        alertname: MeshRolloutStalled
        exp_alerts:
          - exp_labels:
              severity: critical
              service: orders
              namespace: default
              subscriber: audit
            exp_annotations:
              summary: "No ready pod of orders has the new subscriber audit, and its keys wait. `helm rollback` frees them."
              runbook_url: docs/runbooks/README.md#meshrolloutstalled
