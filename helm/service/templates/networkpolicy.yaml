{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- range $component := ternary (list "serve" "relay") (list "serve") (eq $.Values.relay.mode "deployment") }}
{{- $of := dict "root" $ "component" $component }}
{{- $name := include "mesh-common.fullname" $ }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ ternary $name (printf "%s-relay" $name) (eq $component "serve") }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  ingress:
    {{- if eq $component "serve" }}
    - from:
        {{- toYaml ($.Values.networkPolicy.httpFrom | default (list (dict "podSelector" dict))) | nindent 8 }}
      ports:
        - port: http
          protocol: TCP
        {{- if include "service.exposesProgram" $ }}
        - port: program
          protocol: TCP
        {{- end }}
    {{- end }}
    {{- with $.Values.networkPolicy.metricsFrom }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: http
          protocol: TCP
    {{- end }}
    {{- with $.Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    {{- include "service.egress" $ | nindent 4 }}
{{- end }}
{{- if and $.Values.database.enabled (eq $.Values.migrations.mode "hook") }}
---
# Where everything is denied by default, the hook needs this before it.
{{ include "service.oncePolicy" (dict "root" $ "component" "migrate" "hook" "pre-install,pre-upgrade") }}
{{- end }}
{{- if $.Values.tests.enabled }}
---
{{ include "service.oncePolicy" (dict "root" $ "component" "test") }}
{{- end }}
{{- end }}
{{- end }}
{{- /*
Lets a pod that runs once reach the database, that of `helm test` NATS as well, and nothing else; as a hook when the pod is one
before the release.
*/}}
{{- define "service.oncePolicy" -}}
{{- $policy := .root.Values.networkPolicy -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mesh-common.fullname" .root }}-{{ .component }}
  labels:
    {{- include "mesh-common.labels" . | nindent 4 }}
  {{- with .hook }}
  annotations:
    helm.sh/hook: {{ . }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
  {{- end }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" . | nindent 6 }}
  policyTypes:
    - Egress
  egress:
    {{- include "mesh-common.dnsEgress" $policy.dns | nindent 4 }}
    {{- if eq .component "test" }}
    {{- include "mesh-common.egress" $policy.nats | nindent 4 }}
    {{- end }}
    {{- if .root.Values.database.enabled }}
    {{- include "mesh-common.egress" $policy.database | nindent 4 }}
    {{- include "service.directEgress" .root | nindent 4 }}
    {{- end }}
{{- end }}
