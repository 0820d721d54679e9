alert: {{ .alert }}
expr: (max(observer_live{ {{- .observer -}} }) or vector(0)) == 0
for: 15m
annotations:
  summary: The observer does not follow the stream, so stuck flows go unnoticed.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
