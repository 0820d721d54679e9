{{/*
Where NATS is and who we are there. A whole Secret is mounted, not one file of it, so that what is rotated arrives: the
credentials are read again at every connect.
*/}}
{{- define "mesh-common.natsUrl" -}}
{{- $values := .Values.nats -}}
{{- $shared := (.Values.global).nats | default dict -}}
{{- if $values.url }}{{ $values.url }}
{{- else if $shared.url }}{{ $shared.url }}
{{- else if include "mesh-common.devStack" . }}{{ printf "nats://%s:4222" (include "mesh-common.devName" (dict "root" . "what" "nats")) }}
{{- else if not (include "mesh-common.natsSecret" .) }}{{ fail (printf "%s: nats.url is required, for instance nats://nats.nats.svc:4222, or set global.nats.url, or global.defaultSecrets=true for the Secrets of `meshctl secrets`%s" .Chart.Name (include "mesh-common.devHint" .)) }}
{{- end }}
{{- end }}

{{/* The address for people to read. Where the values have none, it is in the Secret, together with the CA. */}}
{{- define "mesh-common.natsPlace" -}}
{{- include "mesh-common.natsUrl" . | default (printf "Secret %s, key url" (include "mesh-common.natsSecret" .)) }}
{{- end }}

{{/*
The Secret with the credentials, if any. A root that is made for another user than the chart's names it as `natsUser`. The chart `mesh`
is recognised by its values, because an alias replaces its name.
*/}}
{{- define "mesh-common.natsSecret" -}}
{{- if .Values.nats.existingSecret }}{{ .Values.nats.existingSecret }}
{{- else if (.Values.global).defaultSecrets }}{{ .natsUser | default (ternary "operator" (include "mesh-common.name" .) (hasKey .Values "authorization")) }}-nats
{{- end }}
{{- end }}

{{- define "mesh-common.natsEnv" -}}
{{- $url := include "mesh-common.natsUrl" . -}}
- name: MESH_NATS_URL
  {{- if $url }}
  value: {{ $url | quote }}
  {{- else }}
  valueFrom:
    secretKeyRef:
      name: {{ include "mesh-common.natsSecret" . }}
      key: url
  {{- end }}
{{- if include "mesh-common.natsSecret" . }}
- name: MESH_NATS_CREDS
  value: /etc/mesh/nats/{{ .Values.nats.credsKey }}
{{- end }}
{{- if not (or $url .Values.nats.tls.caSecret) }}
- name: MESH_NATS_CA
  value: /etc/mesh/nats/ca.crt
{{- end }}
{{- with .Values.nats.tls }}
{{- if .caSecret }}
- name: MESH_NATS_CA
  value: /etc/mesh/nats-ca/{{ .caKey }}
{{- end }}
{{- if .clientSecret }}
- name: MESH_NATS_CERT
  value: /etc/mesh/nats-client/{{ .certKey }}
- name: MESH_NATS_KEY
  value: /etc/mesh/nats-client/{{ .keyKey }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mesh-common.natsMounts" -}}
{{- if include "mesh-common.natsSecret" . }}
- name: nats-credentials
  mountPath: /etc/mesh/nats
  readOnly: true
{{- end }}
{{- if .Values.nats.tls.caSecret }}
- name: nats-ca
  mountPath: /etc/mesh/nats-ca
  readOnly: true
{{- end }}
{{- if .Values.nats.tls.clientSecret }}
- name: nats-client
  mountPath: /etc/mesh/nats-client
  readOnly: true
{{- end }}
{{- end }}

{{- define "mesh-common.natsVolumes" -}}
{{- with include "mesh-common.natsSecret" . }}
- name: nats-credentials
  secret:
    secretName: {{ . }}
    defaultMode: 0440
    items:
      - key: {{ $.Values.nats.credsKey }}
        path: {{ $.Values.nats.credsKey }}
      {{- if not (or (include "mesh-common.natsUrl" $) $.Values.nats.tls.caSecret) }}
      - key: ca.crt
        path: ca.crt
      {{- end }}
{{- end }}
{{- with .Values.nats.tls.caSecret }}
- name: nats-ca
  secret:
    secretName: {{ . }}
    defaultMode: 0440
    items:
      - key: {{ $.Values.nats.tls.caKey }}
        path: {{ $.Values.nats.tls.caKey }}
{{- end }}
{{- with .Values.nats.tls }}
{{- if .clientSecret }}
- name: nats-client
  secret:
    secretName: {{ .clientSecret }}
    defaultMode: 0440
    items:
      - key: {{ .certKey }}
        path: {{ .certKey }}
      - key: {{ .keyKey }}
        path: {{ .keyKey }}
{{- end }}
{{- end }}
{{- end }}
