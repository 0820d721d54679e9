alert: {{ .alert }}
expr: sum(increase(reconcile_republished_total{ {{- .select -}} }[15m])) > 0 or sum(reconcile_republished_total{ {{- .select -}} } unless reconcile_republished_total{ {{- .select -}} } offset 15m) > 0
annotations:
  summary: The stream lost events of {{ .name }}; they were republished.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
