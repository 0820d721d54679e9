alert: {{ .alert }}
expr: max(outbox_oldest_pending_seconds{ {{- .select -}} }) > 0 and (sum(rate(relay_published_total{ {{- .select -}} }[5m])) or vector(0)) == 0
for: 5m
annotations:
  summary: Events wait in outboxes and no relay is publishing.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
