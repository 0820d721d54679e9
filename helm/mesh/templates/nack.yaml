{{- if eq .Values.provisioning.mode "nack" }}
{{- if not (.Capabilities.APIVersions.Has "jetstream.nats.io/v1beta2") }}
{{- fail (printf "%s: provisioning.mode=nack needs the custom resources of NACK, which this cluster does not have: install its chart first, with jetstream.controlLoop=true; for `helm template`, add --api-versions jetstream.nats.io/v1beta2" .Chart.Name) }}
{{- end }}
{{- $streamWords := include "mesh.nackStreamWords" . | fromYaml }}
{{- $consumerWords := include "mesh.nackConsumerWords" . | fromYaml }}
{{- $files := omit (include "mesh.declaration" . | fromJson) "users.json" "bundle.json" }}
{{- $_ := set $files "streams/DECLARATIONS.json" (include "mesh.declarationsStream" (dict "root" . "events" (get $files "stream.json")) | fromYaml) }}
{{- range $path, $config := $files }}
{{- $kind := ternary "Consumer" "Stream" (hasPrefix "consumers/" $path) }}
{{- $name := $config.name }}
{{- $words := $streamWords }}
{{- if eq $kind "Consumer" }}
{{- $words = $consumerWords }}
{{- $config = omit $config "name" }}
{{- if and (hasKey ($.Values.provisioning.consumers | default dict) $name) (not $config.deliver_policy) }}
{{- fail (printf "%s: provisioning.consumers.%s.deliver_policy is required, because NACK does not check whether the stream has older events for it: `all` handles them, with their outside calls, and `by_start_time` with an opt_start_time skips them. An existing consumer without the value has `all`" $.Chart.Name $name) }}
{{- end }}
{{- $_ := set $config "deliver_policy" (camelcase ($config.deliver_policy | default "all") | untitle) }}
{{- /* NACK drops this policy unless it has a time, so it gets the server's default. */}}
{{- if and (eq (toString $config.priority_policy) "pinned_client") (not $config.priority_timeout) }}
{{- $_ := set $config "priority_timeout" "2m" }}
{{- end }}
{{- else if $config.republish }}
{{- $_ := set $config "republish" (dict "source" $config.republish.src "destination" $config.republish.dest) }}
{{- end }}
{{- $spec := include "mesh.nackSpec" (dict "chart" $.Chart.Name "what" (printf "%s %s" (lower $kind) $name) "config" $config "words" $words) | fromJson }}
{{- if eq $kind "Consumer" }}
{{- $_ := set $spec "streamName" "EVT" }}
{{- end }}
{{- with $.Values.provisioning.nackAccount }}
{{- $_ := set $spec "account" . }}
{{- end }}
---
apiVersion: jetstream.nats.io/v1beta2
kind: {{ $kind }}
metadata:
  name: {{ include "mesh-common.fullname" $ }}-{{ $name | lower | replace "_" "-" }}
  labels:
    {{- include "mesh-common.labels" (dict "root" $ "component" "provisioning") | nindent 4 }}
  annotations:
    # Like the stream itself, which holds facts, and the consumer, which holds a position, it outlives the release.
    helm.sh/resource-policy: keep
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- end }}
