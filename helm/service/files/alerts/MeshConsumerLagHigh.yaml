alert: {{ .alert }}
expr: max(consumer_pending{ {{- .select -}} }) > {{ int64 .Values.metrics.prometheusRule.thresholds.consumerPending }}
for: 10m
annotations:
  summary: "{{ `{{ $value | humanize }}` }} events are pending for {{ .name }}."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
