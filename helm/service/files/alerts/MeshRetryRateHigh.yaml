alert: {{ .alert }}
expr: sum by (subscriber) (rate(verdicts_total{ {{- .select -}} ,verdict="retry"}[10m])) / sum by (subscriber) (rate(verdicts_total{ {{- .select -}} }[10m])) > {{ .Values.metrics.prometheusRule.thresholds.retryRatio }}
for: 10m
annotations:
  summary: "{{ `{{ $value | humanizePercentage }}` }} of the deliveries to {{ `{{ $labels.subscriber }}` }} of {{ .name }} are being retried."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
