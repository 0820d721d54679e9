alert: {{ .alert }}
expr: sum(rate(relay_failures_total{ {{- .select -}} }[5m])) > 0 and (sum(rate(relay_published_total{ {{- .select -}} }[5m])) or vector(0)) == 0
for: 5m
annotations:
  summary: The relay of {{ .name }} fails on every publish.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
