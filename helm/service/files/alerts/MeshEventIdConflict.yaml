alert: {{ .alert }}
expr: sum by (subscriber) (increase(inbox_id_conflicts_total{ {{- .select -}} }[30m])) > 0
annotations:
  summary: "{{ .name }} dead-lettered an event whose id was used before for other content: {{ `{{ $labels.subscriber }}` }}."
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
