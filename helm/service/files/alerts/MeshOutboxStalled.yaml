alert: {{ .alert }}
expr: max(outbox_oldest_pending_seconds{ {{- .select -}} }) > {{ .Values.metrics.prometheusRule.thresholds.outboxOldestSeconds }}
for: 2m
annotations:
  summary: A committed event of {{ .name }} has been unpublished for {{ `{{ $value | humanizeDuration }}` }}.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
