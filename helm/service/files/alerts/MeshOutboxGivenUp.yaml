alert: {{ .alert }}
expr: max(outbox_failed_count{ {{- .select -}} }) > 0
for: 1m
annotations:
  summary: The relay of {{ .name }} has exhausted its retries for {{ `{{ $value }}` }} events; their keys are blocked.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
