alert: {{ .alert }}
expr: max(broker_connected{ {{- .select -}} }) == 0
for: 1m
annotations:
  summary: No service gets an answer from NATS; events wait in their outboxes.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
