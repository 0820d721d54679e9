alert: {{ .alert }}
expr: min(stream_full_in_seconds{ {{- .select -}} }) < 7 * 86400 or max(stream_used_ratio{ {{- .select -}} }) > 0.9
for: 15m
annotations:
  summary: The stream is over 90 % full, or will be full within a week, and every flow then stops.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
