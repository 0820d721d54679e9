{{- /*
Refuses an upgrade that would cut the services off from the events in this release's NATS. The installed configuration is read and not
the StatefulSet, which somebody may have scaled by hand. The chart `shop` checks for itself when it leaves this chart out.
*/}}
{{- if and .Release.IsUpgrade (not (.Values.global).allowNatsRemoval) }}
{{- $trial := include "mesh-common.devName" (dict "root" . "what" "nats") }}
{{- $wanted := dict $trial (include "mesh-common.devStack" . | empty | ternary 0 1) "nats-config" 0 }}
{{- if .Values.server.enabled }}{{ $_ := set $wanted "nats-config" (int .Values.server.replicas) }}{{ end }}
{{- range $name, $after := $wanted }}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace $name }}
{{- $labels := dig "metadata" "labels" dict $installed }}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq (get $labels "app.kubernetes.io/part-of") "event-mesh") }}
{{- $before := dig "data" "nats.conf" "" $installed | splitList ".nats-headless:6222" | rest | len | max 1 | int }}
{{- $override := "To keep the installed values, upgrade with --reset-then-reuse-values. To do it anyway, set global.allowNatsRemoval=true" }}
{{- if lt $after $before }}
{{- fail (printf "mesh: this upgrade would remove NATS servers that hold events: the release has %d, and these values leave %d. %s" $before $after $override) }}
{{- else if and (eq $before 1) (gt $after 1) }}
{{- fail (printf "mesh: this upgrade would turn a single NATS server into a cluster, which does not take over its events. %s" $override) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The chart cannot know how many servers and how much disk somebody else's NATS has. An installed stream stays as it is. */}}
{{- $bringsNats := or .Values.server.enabled (include "mesh-common.devStack" .) }}
{{- if and .Release.IsInstall (not $bringsNats) (ne .Values.provisioning.mode "none") }}
{{- if not (and .Values.provisioning.streamReplicas .Values.provisioning.maxBytes) }}
{{- fail "mesh: on your own NATS, provisioning.streamReplicas and provisioning.maxBytes are required. Set the first to the number of servers that store each event: 1, 3 or 5. Set the second to less than a server's disk, or to -1 for no limit. A stream that was installed without them has 1 and -1" }}
{{- end }}
{{- end }}
