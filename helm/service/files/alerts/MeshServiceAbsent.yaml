alert: {{ .alert }}
expr: absent(build_info{ {{- .serving -}} })
for: 5m
annotations:
  summary: No pod of {{ .name }} is seen by Prometheus.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
