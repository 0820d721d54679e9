alert: {{ .alert }}
expr: max(database_rolled_back{ {{- .select -}} }) == 1
annotations:
  summary: The database of {{ .name }} went back in time; lost work is redone from the stream.
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
