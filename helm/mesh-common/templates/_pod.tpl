{{/*
What every pod of ours has, hooks and tests included. `dict "root" $ "component" "serve"`.
Kubernetes makes variables for every Service of a namespace unless told not to; programs read their own variables only.
*/}}
{{- define "mesh-common.pod" -}}
{{- $values := .root.Values -}}
automountServiceAccountToken: {{ $values.serviceAccount.automount }}
enableServiceLinks: false
{{- include "mesh-common.imagePullSecrets" .root }}
{{- /* Helm 4.2 drops a null in a parent chart's values.yaml before this chart sees it, so an empty string omits a key too. */}}
{{- $security := dict }}
{{- range $key, $value := $values.podSecurityContext }}{{ if toString $value }}{{ $_ := set $security $key $value }}{{ end }}{{ end }}
{{- with $security }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $affinity := deepCopy ($values.affinity | default dict) }}
{{- if and (has .component (list "serve" "relay")) (not $values.topologySpreadConstraints) (not (hasKey $affinity "podAntiAffinity")) }}
{{- $_ := set $affinity "podAntiAffinity" (include "mesh-common.antiAffinity" . | fromYaml) }}
{{- end }}
{{- with $affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Spread over nodes and zones, counting only pods of the same rollout. `dict "root" $ "component" "serve"`. */}}
{{- define "mesh-common.spread" -}}
{{- $given := .root.Values.topologySpreadConstraints -}}
topologySpreadConstraints:
{{- if $given }}
  {{- toYaml $given | nindent 2 }}
{{- else }}
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  - maxSkew: 1
    topologyKey: {{ . }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels:
        {{- include "mesh-common.selectorLabels" $ | nindent 8 }}
    matchLabelKeys:
      - pod-template-hash
{{- end }}
{{- end }}
{{- end }}

{{/* The scheduler ignores both constraints above on a node without a zone label. This keeps replicas apart on such nodes. */}}
{{- define "mesh-common.antiAffinity" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  - weight: 1
    podAffinityTerm:
      topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels:
          {{- include "mesh-common.selectorLabels" . | nindent 10 }}
{{- end }}
