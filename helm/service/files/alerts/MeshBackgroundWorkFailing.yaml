alert: {{ .alert }}
expr: max by (task) (background_task_failing{ {{- .select -}} }) == 1
for: 10m
annotations:
  summary: "Background work of {{ .name }} has failed on every run for ten minutes: {{ `{{ $labels.task }}` }}."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
