alert: {{ .alert }}
expr: min by (subscriber) (subscriber_awaited_seconds{ {{- .select -}} }) > 40
for: 1m
annotations:
  summary: "No ready pod of {{ .name }} has the new subscriber {{ `{{ $labels.subscriber }}` }}, and its keys wait. `helm rollback` frees them."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
