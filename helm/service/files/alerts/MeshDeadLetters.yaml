alert: {{ .alert }}
expr: sum(max by (state) (dead_letter_count{ {{- .select -}} ,needs!="nobody"})) > 0
for: 1m
annotations:
  summary: "{{ .name }} has {{ `{{ $value }}` }} dead letters that need a person."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
