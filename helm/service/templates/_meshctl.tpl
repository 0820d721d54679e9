{{/*
With `relay.of`, the image is meshctl's and the release is the migrator and relay of a service in another language. Kubernetes
appends each container's own arguments: migrate, serve, relay or check.
*/}}
{{- define "service.meshctlCommand" -}}
{{- with .Values.relay.of | default (.Values.sidecar).of }}
{{- if not $.Values.database.enabled }}
{{- fail (printf "%s: %s.of needs the database of %s: set database.enabled" $.Chart.Name (ternary "sidecar" "relay" (empty $.Values.relay.of)) .) }}
{{- end }}
command: ["/app", "relay", {{ quote . }}]
{{- end }}
{{- end }}
