alert: {{ .alert }}
expr: max(stream_replicas_behind{ {{- .select -}} }) > 0
for: 10m
annotations:
  summary: A replica of the stream is offline or behind.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
