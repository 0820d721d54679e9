alert: {{ .alert }}
expr: histogram_quantile(0.99, sum by (le) (rate(database_pool_wait_seconds_bucket{ {{- .select -}} }[10m]))) > 1
for: 10m
annotations:
  summary: The p99 wait of {{ .name }} for a database connection is over a second.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
