alert: {{ .alert }}
expr: min(broker_connected{ {{- .select -}} }) == 0
for: 2m
annotations:
  summary: A pod of {{ .name }} gets no answer from NATS.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
