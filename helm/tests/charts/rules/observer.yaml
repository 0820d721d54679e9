# The alerts on the observer's metrics. No service reports anything wrong in any of these cases.
rule_files: [mesh.json]
evaluation_interval: 1m
tests:
  - name: A handler skips every event without an error, and a timer cancels each flow before it is stuck
    interval: 1m
    input_series:
      - series: 'observer_live{namespace="default",job="shop-mesh-observer"}'
        values: '1x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",kind="order",state="late",cause="nothing_emitted",service="inventory"}'
        values: '_ 30x9 stale'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshFlowsStuck
        exp_alerts: []
      - eval_time: 6m
        alertname: MeshFlowsStuck
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, kind: order, service: inventory }
            exp_annotations:
              summary: "30 order flows are stuck at inventory."
              runbook_url: docs/runbooks/README.md#meshflowsstuck
      - eval_time: 12m
        alertname: MeshFlowsStuck
        exp_alerts: []

  - name: Stuck flows count once, whatever their cause and however many pods report them; merely late ones do not count
    interval: 1m
    input_series:
      - series: 'observer_live{namespace="default",job="shop-mesh-observer",pod="a"}'
        values: '1x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",pod="a",kind="trip",state="stuck",cause="nothing_emitted",service="flights"}'
        values: '4x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",pod="b",kind="trip",state="stuck",cause="nothing_emitted",service="flights"}'
        values: '4x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",pod="a",kind="trip",state="stuck",cause="dead_letter",service="flights"}'
        values: '3x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",pod="a",kind="trip",state="late",cause="not_reached",service="trips"}'
        values: '50x20'
      - series: 'observer_overdue_flows{namespace="other",job="shop-mesh-observer",kind="trip",state="stuck",cause="dead_letter",service="trips"}'
        values: '9x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshFlowsStuck
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, kind: trip, service: flights }
            exp_annotations:
              summary: "7 trip flows are stuck at flights."
              runbook_url: docs/runbooks/README.md#meshflowsstuck
      - eval_time: 20m
        alertname: MeshObserverDown
        exp_alerts: []

  - name: A dead letter counts in any state and once, and the summary counts the parts
    interval: 1m
    input_series:
      - series: 'observer_live{namespace="default",job="shop-mesh-observer"}'
        values: '1x20'
      - series: 'observer_blocked_flows{namespace="default",job="shop-mesh-observer",kind="order",state="cancelled",cause="dead_letter",service="bank"}'
        values: '1x20'
      - series: 'observer_blocked_flows{namespace="default",job="shop-mesh-observer",kind="order",state="stuck",cause="dead_letter",service="bank"}'
        values: '1x20'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",kind="order",state="stuck",cause="dead_letter",service="bank"}'
        values: '1x20'
      - series: 'observer_overdue_parts{namespace="default",job="shop-mesh-observer",kind="order",service="bank"}'
        values: '3x20'
      - series: 'observer_overdue_parts_answered{namespace="default",job="shop-mesh-observer",kind="order",service="bank"}'
        values: '2x20'
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshFlowsStuck
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default, kind: order, service: bank }
            exp_annotations:
              summary: "2 order flows are stuck at bank (2 of 3 parts answered)."
              runbook_url: docs/runbooks/README.md#meshflowsstuck

  - name: The counts of an observer that is behind are not believed, and its absence is an alert of its own
    interval: 1m
    input_series:
      - series: 'observer_live{namespace="default",job="shop-mesh-observer"}'
        values: '1 0x9 stale'
      - series: 'observer_overdue_flows{namespace="default",job="shop-mesh-observer",kind="order",state="stuck",cause="unknown",service="orders"}'
        values: '_ 1000x9 stale'
    alert_rule_test:
      - eval_time: 9m
        alertname: MeshFlowsStuck
        exp_alerts: []
      - eval_time: 15m
        alertname: MeshObserverDown
        exp_alerts: []
      - eval_time: 16m
        alertname: MeshObserverDown
        exp_alerts:
          - exp_labels: { severity: warning, namespace: default }
            exp_annotations:
              summary: "The observer does not follow the stream, so stuck flows go unnoticed."
              runbook_url: docs/runbooks/README.md#meshobserverdown
