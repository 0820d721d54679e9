{{- define "mesh.observerName" -}}
{{ include "mesh-common.fullname" . }}-observer
{{- end }}

{{/* `true` when the observer is installed. */}}
{{- define "mesh.hasObserver" -}}
{{- with .Values.observer }}
{{- $authenticates := or .auth.existingSecret .auth.proxy.userHeader }}
{{- if and .database.existingSecret $authenticates }}true
{{- else if .database.existingSecret }}{{ fail "mesh: the observer needs authentication: set observer.auth.existingSecret or observer.auth.proxy.userHeader" }}
{{- else if $authenticates }}{{ fail "mesh: the observer needs a database: set observer.database.existingSecret" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mesh.observerGuards" -}}
{{- $observer := .Values.observer }}
{{- if and .Values.nats.existingSecret (not $observer.nats.existingSecret) (not (.Values.global).defaultSecrets) }}
{{- fail "mesh: observer.nats.existingSecret is required, a Secret with the credentials of the NATS user mesh-observer" }}
{{- end }}
{{- with $observer.auth }}
{{- if and .existingSecret (not .viewersKey) (not .operatorsKey) }}
{{- fail "mesh: observer.auth.viewersKey and observer.auth.operatorsKey are both empty, so no token would be read" }}
{{- end }}
{{- if and .proxy.userHeader (not .proxy.networks) }}
{{- fail "mesh: observer.auth.proxy.networks is required with observer.auth.proxy.userHeader" }}
{{- end }}
{{- if and .proxy.userHeader (not (and $.Values.networkPolicy.enabled $observer.networkPolicy.from)) }}
{{- fail "mesh: observer.auth.proxy.userHeader needs networkPolicy.enabled and observer.networkPolicy.from, or other pods could send that header" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mesh.observerEnv" -}}
{{- $observer := .Values.observer }}
{{- $name := include "mesh.observerName" . }}
{{- $qualified := printf "%s.%s" $name .Release.Namespace }}
{{- $own := list $name $qualified (printf "%s.svc" $qualified) (printf "%s.svc.cluster.local" $qualified) -}}
- name: OBSERVER_LISTEN
  value: 0.0.0.0:8080
- name: OBSERVER_ALLOWED_HOSTS
  value: {{ concat $observer.hosts $own | join "," | quote }}
{{- with $observer.pathPrefix }}
- name: OBSERVER_PATH_PREFIX
  value: {{ . | quote }}
{{- end }}
- name: OBSERVER_RETENTION
  value: {{ $observer.retention | quote }}
- name: OBSERVER_DATABASE_URL
  valueFrom:
    secretKeyRef:
      name: {{ $observer.database.existingSecret | quote }}
      key: {{ $observer.database.urlKey | quote }}
{{- with $observer.auth }}
{{- range $variable, $key := dict "OBSERVER_VIEWER_TOKENS" .viewersKey "OBSERVER_OPERATOR_TOKENS" .operatorsKey }}
{{- if and $observer.auth.existingSecret $key }}
- name: {{ $variable }}
  valueFrom:
    secretKeyRef:
      name: {{ $observer.auth.existingSecret | quote }}
      key: {{ $key | quote }}
{{- end }}
{{- end }}
{{- if .proxy.userHeader }}
- name: OBSERVER_PROXY_USER_HEADER
  value: {{ .proxy.userHeader | quote }}
- name: OBSERVER_TRUSTED_PROXIES
  value: {{ join "," .proxy.networks | quote }}
{{- with .proxy.operators }}
- name: OBSERVER_OPERATORS
  value: {{ join "," . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
