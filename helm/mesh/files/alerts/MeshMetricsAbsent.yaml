alert: {{ .alert }}
expr: absent(build_info{ {{- .select -}} })
for: 5m
annotations:
  summary: Prometheus sees no service of the mesh at all.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
