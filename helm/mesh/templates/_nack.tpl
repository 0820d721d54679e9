{{/*
A declaration in the words of NACK's custom resources: `dict "chart" .. "what" .. "config" .. "words" ..`. Durations are text
there. What has no word would be lost without a trace, so it is refused.
*/}}
{{- define "mesh.nackSpec" -}}
{{- $spec := dict "preventDelete" true -}}
{{- range $member, $value := .config -}}
{{- $word := get $.words $member -}}
{{- if and $word (has $member (list "max_age" "duplicate_window" "ack_wait" "priority_timeout" "subject_delete_marker_ttl")) (not (kindIs "string" $value)) -}}
{{- $_ := set $spec $word (printf "%dns" (int64 $value)) -}}
{{- else if $word -}}
{{- $_ := set $spec $word $value -}}
{{- else if $value -}}
{{- fail (printf "%s: %s has %s: %v, for which NACK has no word; use provisioning.mode=job" $.chart $.what $member $value) -}}
{{- end -}}
{{- end -}}
{{- toJson $spec -}}
{{- end }}

{{- define "mesh.nackStreamWords" -}}
allow_atomic: allowAtomicPublish
allow_direct: allowDirect
allow_msg_ttl: allowMsgTtl
allow_rollup_hdrs: allowRollup
compression: compression
deny_delete: denyDelete
deny_purge: denyPurge
description: description
discard: discard
duplicate_window: duplicateWindow
max_age: maxAge
max_bytes: maxBytes
max_consumers: maxConsumers
max_msg_size: maxMsgSize
max_msgs: maxMsgs
max_msgs_per_subject: maxMsgsPerSubject
metadata: metadata
name: name
num_replicas: replicas
republish: republish
retention: retention
storage: storage
subject_delete_marker_ttl: subjectDeleteMarkerTtl
subjects: subjects
{{- end }}

{{- define "mesh.nackConsumerWords" -}}
ack_policy: ackPolicy
ack_wait: ackWait
deliver_policy: deliverPolicy
description: description
durable_name: durableName
filter_subjects: filterSubjects
max_ack_pending: maxAckPending
max_deliver: maxDeliver
max_waiting: maxWaiting
metadata: metadata
num_replicas: replicas
opt_start_seq: optStartSeq
opt_start_time: optStartTime
priority_groups: priorityGroups
priority_policy: priorityPolicy
priority_timeout: pinnedTtl
replay_policy: replayPolicy
{{- end }}

{{/*
The stream in which the services' releases store their declarations, and which they may not create: `dict "root" $ "events" CONFIG`.
In the other modes, `meshctl streams apply` creates it with the same settings.
*/}}
{{- define "mesh.declarationsStream" -}}
name: DECLARATIONS
subjects: [mesh.ctl._declarations.>]
retention: limits
storage: file
discard: new
num_replicas: {{ .events.num_replicas }}
max_consumers: -1
max_msgs: -1
max_msgs_per_subject: 1
max_msg_size: -1
max_bytes: {{ if .root.Values.provisioning.bucketMaxBytes }}16777216{{ else }}-1{{ end }}
max_age: 0
duplicate_window: 2m
{{- end }}
