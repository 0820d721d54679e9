{{/*
The text of a file of `nats/`: `dict "root" $ "name" "stream.json"`. Without the link that brings them into the chart there is none, and
a Job that is given nothing makes nothing and succeeds.
*/}}
{{- define "mesh.declared" -}}
{{- $missing := printf "%s: files/nats/%s is missing. files/nats is a link to crates/project/nats of the repository, which was lost on the way here: install from a checkout that has links, or from what `helm package` makes there" .root.Chart.Name .name -}}
{{- .root.Files.Get (printf "files/nats/%s" .name) | required $missing -}}
{{- end }}

{{/*
A parent chart that installs a whole project overrides this, as the chart `shop` does. It is JSON with the project's files by path:
`consumers/NAME.json`, `buckets/NAME.json`, the services' `users.json`, and the contracts as `bundle.json`.
*/}}
{{- define "mesh.project" }}{}{{ end }}

{{/* The users of the parent chart's services, and then the operator, as a JSON array. */}}
{{- define "mesh.declaredUsers" -}}
{{- $services := dig "users.json" "users" list (include "mesh.project" . | fromJson) -}}
{{- concat $services (.Files.Get "files/users.json" | fromJson).users | toJson -}}
{{- end }}

{{/*
The files of the folder that `meshctl streams apply --dir` reads, by path, as they are in `nats/` with what the values change.
Rendered as JSON: callers take it apart with `fromJson`.
*/}}
{{- define "mesh.declaration" -}}
{{- $provisioning := deepCopy .Values.provisioning -}}
{{- if .Values.server.enabled -}}
{{- $_ := set $provisioning "streamReplicas" ($provisioning.streamReplicas | default .Values.server.replicas) -}}
{{- /* A full stream refuses events, and they wait in their outboxes. A full disk stops the server. */ -}}
{{- $_ := set $provisioning "maxBytes" ($provisioning.maxBytes | default (div (mul (include "mesh.serverBytes" .) 8) 10)) -}}
{{- end -}}
{{- $files := dict "stream.json" (include "mesh.declared" (dict "root" . "name" "stream.json") | fromJson) -}}
{{- range $path, $_ := .Files.Glob "files/nats/streams/*.json" -}}
{{- $_ := set $files (trimPrefix "files/nats/" $path) ($.Files.Get $path | fromJson) -}}
{{- end -}}
{{- range $name, $config := include "mesh.project" . | fromJson }}{{ $_ := set $files $name $config }}{{ end -}}
{{- $_ := set $files "users.json" (dict "users" (include "mesh.declaredUsers" . | fromJsonArray)) -}}
{{- $contracts := get $files "bundle.json" | default dict -}}
{{- range $service := $provisioning.without -}}
{{- if not (hasKey $files (printf "consumers/%s.json" $service)) -}}
{{- fail (printf "%s: provisioning.without names %s, which is no service of the parent chart" $.Chart.Name $service) -}}
{{- end -}}
{{- range $name, $_ := $files -}}
{{- if regexMatch (printf "^(consumers/|buckets/.+_)%s\\.json$" $service) $name -}}
{{- $files = omit $files $name -}}
{{- end -}}
{{- end -}}
{{- /* The others' subscriptions need the entry of a service that publishes. */ -}}
{{- $entry := printf "catalogue/%s.json" $service -}}
{{- if not (get $contracts $entry | default "{}" | fromJson).facts }}{{ $_ := unset $contracts $entry }}{{ end -}}
{{- end -}}
{{- if $provisioning.maxBytes -}}
{{- $_ := set (get $files "stream.json") "max_bytes" (int64 $provisioning.maxBytes) -}}
{{- end -}}
{{- if not (kindIs "invalid" $provisioning.maxAgeDays) -}}
{{- $age := mul (int64 $provisioning.maxAgeDays) 86400000000000 -}}
{{- $_ := set (get $files "stream.json") "max_age" $age -}}
{{- /* A fact may come again for twice that time, and a service does not start on an inbox that forgets earlier. 0 is for ever. */ -}}
{{- range $name, $config := $files -}}
{{- if and (hasPrefix "buckets/inbox_" $name) $config.max_age (not (kindIs "string" $config.max_age)) (or (eq $age 0) (lt (int64 $config.max_age) (mul 2 $age))) -}}
{{- $_ := set $config "max_age" (mul 2 $age) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- range $name, $config := $provisioning.consumers -}}
{{- $usual := dict "replay_policy" "instant" "ack_policy" "explicit" "ack_wait" 30000000000 "max_deliver" -1 "max_ack_pending" 1000 "max_waiting" 64 "num_replicas" 0 -}}
{{- range $member, $value := $config }}{{ $_ := set $usual $member $value }}{{ end -}}
{{- /* A stored consumer without these settings keeps no order. Only a service without a database has its inbox in a bucket. */ -}}
{{- $order := dict "mesh.order" "across_replicas" -}}
{{- $inbox := printf "inbox_%s" $name -}}
{{- if not (or (hasKey ($provisioning.buckets | default dict) $inbox) (hasKey $files (printf "buckets/%s.json" $inbox))) -}}
{{- $_ := set $order "mesh.key_order" "across_subscribers" -}}
{{- end -}}
{{- $metadata := $usual.metadata | default dict -}}
{{- if ne (toString (get $metadata "mesh.control")) "none" }}{{ $_ := set $usual "metadata" (merge $metadata $order) }}{{ end -}}
{{- $_ := set $usual "name" $name -}}
{{- $_ := set $usual "durable_name" $name -}}
{{- $_ := set $files (printf "consumers/%s.json" $name) $usual -}}
{{- end -}}
{{- /* NACK reads no contracts, so the entries of the subscribers are written into their consumers. */ -}}
{{- range $path, $text := $contracts -}}
{{- $consumer := get $files (replace "catalogue/" "consumers/" $path) -}}
{{- if and (hasPrefix "catalogue/" $path) $consumer -}}
{{- $entry := fromJson $text -}}
{{- $metadata := $consumer.metadata | default dict -}}
{{- range $entry.reactions -}}
{{- $declared := dict "event" .on "majors" (concat (.lifts | default list) .majors) -}}
{{- $_ := set $metadata (printf "mesh.subscriber.%s" .subscriber) (toJson $declared) -}}
{{- end -}}
{{- $_ := set $consumer "metadata" $metadata -}}
{{- end -}}
{{- end -}}
{{- range $name, $config := $provisioning.buckets -}}
{{- $usual := dict "subjects" (list (printf "$KV.%s.>" $name)) "retention" "limits" "storage" "file" "discard" "new" "num_replicas" 1 "max_consumers" -1 "max_msgs" -1 "max_msgs_per_subject" 1 "max_bytes" -1 "max_msg_size" -1 "duplicate_window" 120000000000 "compression" "none" "allow_direct" false "allow_atomic" true "allow_rollup_hdrs" true "allow_msg_ttl" true "deny_delete" true "deny_purge" false -}}
{{- range $member, $value := $config }}{{ $_ := set $usual $member $value }}{{ end -}}
{{- /* Without markers a restart of NATS drops entries that are to outlive max_age. */ -}}
{{- if and $usual.max_age $usual.allow_msg_ttl $usual.allow_rollup_hdrs (not (hasKey $usual "subject_delete_marker_ttl")) -}}
{{- $_ := set $usual "subject_delete_marker_ttl" 1000000000 -}}
{{- end -}}
{{- $_ := set $usual "name" (printf "KV_%s" $name) -}}
{{- $_ := set $files (printf "buckets/%s.json" $name) $usual -}}
{{- end -}}
{{- if $provisioning.bucketMaxBytes -}}
{{- range $name, $config := $files -}}
{{- if and (hasPrefix "buckets/" $name) (le (int64 $config.max_bytes) 0) -}}
{{- $_ := set $config "max_bytes" (int64 $provisioning.bucketMaxBytes) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $provisioning.streamReplicas -}}
{{- range $name, $config := $files -}}
{{- if or (eq $name "stream.json") (regexMatch "^(streams|buckets)/" $name) -}}
{{- $_ := set $config "num_replicas" (int $provisioning.streamReplicas) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toJson $files -}}
{{- end }}

{{/* A container of `meshctl`: `dict "root" $ "name" "streams" "args" (list ..)`. */}}
{{- define "mesh.container" -}}
- name: {{ .name }}
  args: {{ toJson .args }}
  image: {{ include "mesh-common.image" .root | quote }}
  imagePullPolicy: {{ .root.Values.image.pullPolicy }}
  {{- with .root.Values.securityContext }}
  securityContext:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

{{/* The container that reads the declaration: `dict "root" $ "verb" "apply"`, and more arguments as `flags`. */}}
{{- define "mesh.meshctl" -}}
{{- $args := concat (list "streams" .verb "--dir" "/etc/mesh/declaration") (.flags | default list) -}}
{{- if hasKey (include "mesh.project" .root | fromJson) "bundle.json" -}}
{{- $args = concat $args (list "--contracts" "/etc/mesh/declaration/bundle.json") -}}
{{- end -}}
{{ include "mesh.container" (dict "root" .root "name" "streams" "args" $args) }}
  terminationMessagePolicy: FallbackToLogsOnError
  env:
    {{- include "mesh-common.natsEnv" .root | nindent 4 }}
    - name: MESH_OWNER
      value: {{ printf "helm/%s/%s" .root.Release.Namespace .root.Release.Name | quote }}
  resources:
    {{- toYaml .root.Values.provisioning.resources | nindent 4 }}
  volumeMounts:
    - name: declaration
      mountPath: /etc/mesh/declaration
      readOnly: true
    {{- include "mesh-common.natsMounts" .root | nindent 4 }}
{{- end }}

{{/* A key of a ConfigMap has no slash, so each file is put back in its folder. */}}
{{- define "mesh.declarationVolume" -}}
- name: declaration
  configMap:
    name: {{ include "mesh-common.fullname" . }}-nats
    items:
      {{- range $path, $_ := include "mesh.declaration" . | fromJson }}
      - key: {{ replace "/" "." $path }}
        path: {{ $path }}
      {{- end }}
{{- end }}

{{/* Tells the services of the same release that the stream may not exist when their hooks run. */}}
{{- define "mesh-common.releaseHasMesh" }}true{{ end }}
