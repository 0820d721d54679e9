alert: {{ .alert }}
expr: max(consumer_pending{ {{- .select -}} }) > 0 and (sum(rate(inbox_lag_seconds_count{ {{- .select -}} }[5m])) or vector(0)) == 0
for: 10m
annotations:
  summary: Events are pending for {{ .name }} and none is being completed.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
