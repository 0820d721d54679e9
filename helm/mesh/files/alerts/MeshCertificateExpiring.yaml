alert: {{ .alert }}
expr: min by (certificate) (nats_certificate_expiry_timestamp_seconds{ {{- .select -}} }) - time() < 30 * 86400
for: 15m
annotations:
  summary: A certificate of the connection to NATS expires within 30 days.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
