{{- /*
A late flow counts too when its handler published nothing: waiting cannot help it, and a timer may cancel it before it is ever stuck.
Two pods report the same flows during a rollout, and one that is rebuilding reports flows that finished long ago.
*/ -}}
alert: {{ .alert }}
expr: >-
  sum by (kind, service) (max by (kind, service, state, cause) (
  observer_overdue_flows{ {{- .observer -}} ,state="stuck"} or observer_overdue_flows{ {{- .observer -}} ,cause="nothing_emitted"}
  )) > 0 and on() max(max_over_time(observer_live{ {{- .observer -}} }[2m])) == 1
for: 5m
annotations:
  summary: "{{ `{{ $value }} {{ $labels.kind }} flows are stuck{{ with $labels.service }} at {{ . }}{{ end }}.` }}"
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/{{ .alert }}.md
