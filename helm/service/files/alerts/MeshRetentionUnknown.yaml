alert: {{ .alert }}
expr: sum(increase(janitor_failures_total{ {{- .select -}} ,reason="retention"}[30m])) > 0
annotations:
  summary: The stream's retention has outgrown the configured inbox retention of {{ .name }}.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
