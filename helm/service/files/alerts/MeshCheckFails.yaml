alert: {{ .alert }}
expr: min by (check) (readiness_check{ {{- .select -}} ,check!="broker"}) == 0
for: 5m
annotations:
  summary: "A pod of {{ .name }} has failed a readiness check for five minutes: {{ `{{ $labels.check }}` }}."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
