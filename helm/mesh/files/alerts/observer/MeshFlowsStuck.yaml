{{- /*
A flow is stuck when its deadline has passed, or when nothing can move it. One that rests is not.
A late flow counts too when its handler published nothing: waiting cannot help it, and a timer may cancel it before it is ever stuck.
So does a flow in any state whose cause is a dead letter, since it may have no deadline or look finished.
Two pods report the same flows during a rollout, and one that is rebuilding reports flows that finished long ago.
The summary looks up the parts of these flows. Their keys are no labels, because there may be any number of them.
*/ -}}
{{- $parts := printf "printf `max(%%s{%s,kind=%%q,service=%%q})`" .observer -}}
alert: {{ .alert }}
expr: >-
  sum by (kind, service) (max by (kind, service, state, cause) (
  observer_overdue_flows{ {{- .observer -}} ,state="stuck"} or observer_overdue_flows{ {{- .observer -}} ,cause="nothing_emitted"}
  or observer_blocked_flows{ {{- .observer -}} }
  )) > 0 and on() max(max_over_time(observer_live{ {{- .observer -}} }[2m])) == 1
for: 5m
annotations:
  summary: >-
    {{ `{{ $value }} {{ $labels.kind }} flows are stuck{{ with $labels.service }} at {{ . }}{{ end }}` }}
    {{- printf `{{ with %s "observer_overdue_parts_answered" $labels.kind $labels.service | query }} ({{ . | first | value }}{{ end }}` $parts }}
    {{- printf `{{ with %s "observer_overdue_parts" $labels.kind $labels.service | query }} of {{ . | first | value }} parts answered){{ end }}.` $parts }}
  runbook_url: {{ .Values.metrics.prometheusRule.runbookUrl }}/README.md#{{ lower .alert }}
