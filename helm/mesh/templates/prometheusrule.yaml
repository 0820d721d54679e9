{{- $rule := .Values.metrics.prometheusRule }}
{{- if $rule.enabled }}
{{- /* Another mesh of the cluster has the same metrics, and one that is well would hide the trouble of this one. */}}
{{- $select := printf "namespace=~%q" ($rule.servicesIn | default (list .Release.Namespace) | join "|") }}
{{- $context := dict "Values" .Values "select" $select "Template" .Template }}
{{- $warnings := list "MeshCertificateExpiring" "MeshStreamFilling" "MeshStreamReplicaBehind" }}
{{- $alerts := .Files.Glob "files/alerts/*.yaml" }}
{{- if include "mesh.hasObserver" . }}
{{- $alerts = .Files.Glob "files/alerts/**.yaml" }}
{{- $_ := set $context "observer" (printf "namespace=%q,job=%q" .Release.Namespace (include "mesh.observerName" .)) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "mesh-common.fullname" . }}
  {{- with $rule.namespace }}
  namespace: {{ . }}
  {{- end }}
  labels:
    {{- include "mesh-common.labelsWith" (dict "root" . "component" "alerts" "more" $rule.labels) | nindent 4 }}
  {{- with $rule.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  groups:
    - name: {{ include "mesh-common.fullname" . }}
      rules:
        {{- range $path, $_ := $alerts }}
        {{- $alert := base $path | trimSuffix ".yaml" }}
        {{- if not (has $alert $rule.excludeRules) }}
        - {{ tpl ($.Files.Get $path) (merge (dict "alert" $alert) $context) | trim | nindent 10 | trim }}
          labels:
            {{- $severity := ternary "warning" "critical" (or (contains "/observer/" $path) (has $alert $warnings)) }}
            {{- $ours := dict "severity" $severity "namespace" $.Release.Namespace }}
            {{- toYaml (merge dict ($rule.additionalLabels | default dict) $ours) | nindent 12 }}
        {{- end }}
        {{- end }}
{{- end }}
