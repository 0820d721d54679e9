alert: {{ .alert }}
expr: max(database_oldest_transaction_seconds{ {{- .select -}} }) > {{ int64 .Values.metrics.prometheusRule.thresholds.transactionOldestSeconds }}
annotations:
  summary: A transaction in the database of {{ .name }} has been open for {{ `{{ $value | humanizeDuration }}` }}.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
