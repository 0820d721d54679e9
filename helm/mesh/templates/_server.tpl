{{/* A size such as 20Gi in bytes. */}}
{{- define "mesh.bytes" -}}
{{- $unit := get (dict "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776) (regexFind "[MGT]i$" .) -}}
{{- mul (regexFind "^[0-9]+" . | atoi) $unit -}}
{{- end }}

{{/* The size of a server's volume in bytes. */}}
{{- define "mesh.serverBytes" -}}
{{- include "mesh.bytes" .Values.server.storage -}}
{{- end }}

{{- define "mesh.serverGuards" -}}
{{- if include "mesh-common.devStack" . }}
{{- fail "mesh: server.enabled and global.devStack.enabled each bring a NATS: set one of them" }}
{{- end }}
{{- if not (include "mesh-common.natsSecret" .) }}
{{- fail "mesh: server.enabled needs the Secrets of `meshctl secrets create`: set global.defaultSecrets=true" }}
{{- end }}
{{- if .Values.authorization.publicKeys }}
{{- fail "mesh: server.enabled takes its users from `meshctl secrets`: remove authorization.publicKeys" }}
{{- end }}
{{- if lt (int64 (include "mesh.serverBytes" .)) 1073741824 }}
{{- fail "mesh: server.storage is below 1Gi, which leaves no room beside the event stream" }}
{{- end }}
{{- if gt (int .Values.provisioning.streamReplicas) (int .Values.server.replicas) }}
{{- fail "mesh: provisioning.streamReplicas is above server.replicas" }}
{{- end }}
{{- end }}

{{- define "mesh.serverConfig" -}}
server_name: $POD_NAME
pid_file: /var/run/nats/nats.pid
port: 4222
http: 8222
# A server that is to stop tells its clients, and closes those that stay after 10 s. It must end within the pod's grace period.
lame_duck_grace_period: 10s
lame_duck_duration: 30s
include users.conf
tls {
  cert_file: /etc/nats/client/tls.crt
  key_file: /etc/nats/client/tls.key
}
jetstream {
  store_dir: /data
  # What is acknowledged is on the disk.
  sync_interval: always
  # The rest of the volume is for the file system and the logs of Raft.
  max_file_store: {{ div (mul (include "mesh.serverBytes" .) 9) 10 }}
}
{{- if gt (int .Values.server.replicas) 1 }}
cluster {
  name: nats
  port: 6222
  # The certificate does not name the pods' addresses, so clients stay with the Service.
  no_advertise: true
  routes: [
    {{- range until (int .Values.server.replicas) }}
    "tls://nats-{{ . }}.nats-headless:6222"
    {{- end }}
  ]
  # A server that joins can read and publish anything, so routes require a certificate that is its own authority.
  tls {
    cert_file: /etc/nats/routes/tls.crt
    key_file: /etc/nats/routes/tls.key
    ca_file: /etc/nats/routes/tls.crt
  }
}
{{- end }}
{{- with .Values.server.extraConfig }}
{{ . }}
{{- end }}
{{- end }}

{{/*
The variable GOMEMLIMIT for a container with these resources: nine tenths of its memory limit, and nothing without one. Go does not
read the limit, and would be killed before it collects its garbage.
*/}}
{{- define "mesh.goMemoryLimit" -}}
{{- with ((. | default dict).limits).memory }}
{{- $suffix := regexFind "[A-Za-z]*$" (toString .) }}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $bytes := mulf (toString . | trimSuffix $suffix) (get $units $suffix) | int64 }}
{{- if le $bytes 0 }}{{ fail (printf "mesh: the memory limit of NATS is %v: write it like 2Gi" .) }}{{ end -}}
- name: GOMEMLIMIT
  value: {{ div (mul $bytes 9) 10 | quote }}
{{- end }}
{{- end }}

{{/*
The image of a NATS or PostgreSQL server: `dict "root" $ "image" "nats:2" "statefulSet" "nats"`. A name without a registry gets
`global.imageRegistry`. An installed server that pulls from Docker Hub goes on doing so, because the registry may have no copy.
*/}}
{{- define "mesh.serverImage" -}}
{{- $hasRegistry := "^(localhost|[^/]*[.:][^/]*)/" -}}
{{- $registry := ternary "" (.root.Values.global).imageRegistry (regexMatch $hasRegistry .image) -}}
{{- if and $registry .root.Release.IsUpgrade -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .root.Release.Namespace .statefulSet -}}
{{- range dig "spec" "template" "spec" "containers" list $installed -}}
{{- if and (has .name (list "nats" "postgres")) (not (regexMatch $hasRegistry .image)) }}{{ $registry = "" }}{{ end -}}
{{- end -}}
{{- end -}}
{{- with $registry }}{{ trimSuffix "/" . }}/{{ end }}{{ .image }}
{{- end }}
