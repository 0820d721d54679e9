{{/* The Secret with the address of the service's database. */}}
{{- define "mesh-common.databaseSecret" -}}
{{- $database := .Values.database -}}
{{- if $database.existingSecret }}{{ $database.existingSecret }}
{{- else if include "mesh-common.devStack" . }}{{ include "mesh-common.devName" (dict "root" . "what" (printf "database-%s" (include "mesh-common.name" .))) }}
{{- else if (.Values.global).defaultSecrets }}{{ include "mesh-common.name" . }}-app
{{- else }}{{ fail (printf "%s: database.existingSecret is required, a Secret whose key %q holds postgres://user:password@host:port/name; a service without a database sets database.enabled=false" .Chart.Name $database.urlKey) }}
{{- end }}
{{- end }}

{{/* Of a process: `dict "root" $`, and for `migrate` also `"migrates" true`. */}}
{{- define "mesh-common.databaseEnv" -}}
- name: MESH_DATABASE_URL
  valueFrom:
    secretKeyRef:
      name: {{ include "mesh-common.databaseSecret" .root }}
      key: {{ .root.Values.database.urlKey }}
{{- include "mesh-common.databaseTlsEnv" . }}
{{- end }}

{{/* The server itself, for the relay, when the other address is a pooler's. */}}
{{- define "mesh-common.relayEnv" -}}
{{- with .Values.database.relay.existingSecret }}
- name: MESH_RELAY_DATABASE_URL
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: {{ $.Values.database.relay.urlKey }}
{{- end }}
{{- end }}

{{/* The role that owns the tables, for `migrate` alone. */}}
{{- define "mesh-common.migrationEnv" -}}
{{- with .Values.database.migration.existingSecret }}
- name: MESH_MIGRATION_DATABASE_URL
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: {{ $.Values.database.migration.urlKey }}
{{- end }}
{{- end }}

{{/* The volume with the certificate that a process shows, if any. That of `migrate` may have to name the owner of the tables. */}}
{{- define "mesh-common.databaseClient" -}}
{{- if and .migrates .root.Values.database.migration.clientSecret }}migration-client
{{- else if .root.Values.database.tls.clientSecret }}database-client
{{- end }}
{{- end }}

{{/* The client takes from these variables what the address does not say. */}}
{{- define "mesh-common.databaseTlsEnv" -}}
{{- $tls := .root.Values.database.tls }}
{{- /* Whoever names an authority wants the server verified by it; libpq reads `require` beside one as `verify-ca` too. */}}
{{- $verifies := and $tls.caSecret (eq ($tls.mode | default "require") "require") }}
{{- with ternary "verify-ca" $tls.mode (not (empty $verifies)) }}
- name: PGSSLMODE
  value: {{ . }}
{{- end }}
{{- if $tls.caSecret }}
- name: PGSSLROOTCERT
  value: /etc/mesh/database-ca/{{ $tls.caKey }}
{{- end }}
{{- if include "mesh-common.databaseClient" . }}
- name: PGSSLCERT
  value: /etc/mesh/database-client/{{ $tls.certKey }}
- name: PGSSLKEY
  value: /etc/mesh/database-client/{{ $tls.keyKey }}
{{- end }}
{{- end }}

{{/* As `mesh-common.databaseEnv`. */}}
{{- define "mesh-common.databaseMounts" -}}
{{- if .root.Values.database.tls.caSecret }}
- name: database-ca
  mountPath: /etc/mesh/database-ca
  readOnly: true
{{- end }}
{{- with include "mesh-common.databaseClient" . }}
- name: {{ . }}
  mountPath: /etc/mesh/database-client
  readOnly: true
{{- end }}
{{- end }}

{{/* Of a pod, as `mesh-common.databaseEnv`: `"migrates" true` when one of its containers does. */}}
{{- define "mesh-common.databaseVolumes" -}}
{{- $tls := .root.Values.database.tls }}
{{- if $tls.caSecret }}
- name: database-ca
  secret:
    secretName: {{ $tls.caSecret }}
    defaultMode: 0440
    items:
      - key: {{ $tls.caKey }}
        path: {{ $tls.caKey }}
{{- end }}
{{- $own := ternary .root.Values.database.migration.clientSecret "" (.migrates | default false) }}
{{- range $name, $secret := dict "database-client" $tls.clientSecret "migration-client" $own }}
{{- if $secret }}
- name: {{ $name }}
  secret:
    secretName: {{ $secret }}
    defaultMode: 0440
    items:
      - key: {{ $tls.certKey }}
        path: {{ $tls.certKey }}
      - key: {{ $tls.keyKey }}
        path: {{ $tls.keyKey }}
{{- end }}
{{- end }}
{{- end }}
