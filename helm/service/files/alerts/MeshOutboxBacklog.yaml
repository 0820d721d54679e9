alert: {{ .alert }}
expr: max(outbox_pending_count{ {{- .select -}} }) > {{ int64 .Values.metrics.prometheusRule.thresholds.outboxPending }} and max(deriv(outbox_pending_count{ {{- .select -}} }[10m])) > 0
for: 10m
annotations:
  summary: The outbox of {{ .name }} holds {{ `{{ $value | humanize }}` }} events and is growing.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
