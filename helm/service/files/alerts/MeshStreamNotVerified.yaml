alert: {{ .alert }}
expr: min(reconcile_verified_age_seconds{ {{- .select -}} }) > {{ int64 .Values.metrics.prometheusRule.thresholds.verifiedAgeSeconds }}
for: 5m
annotations:
  summary: The outbox of {{ .name }} has not been reconciled with the stream for {{ `{{ $value | humanizeDuration }}` }}.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
