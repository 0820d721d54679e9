alert: {{ .alert }}
expr: max(saga_stuck_count{ {{- .select -}} }) > 0
for: 5m
annotations:
  summary: "{{ `{{ $value }}` }} flows of {{ .name }} are past their deadline and not finished."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
