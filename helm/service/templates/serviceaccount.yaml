{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "mesh-common.serviceAccountName" . }}
  labels:
    {{- include "mesh-common.labels" (dict "root" . "component" "serve") | nindent 4 }}
  {{- $annotations := merge dict (.Values.serviceAccount.annotations | default dict) }}
  {{- if include "service.startsInWaves" . }}{{ $annotations = merge $annotations (dict "argocd.argoproj.io/sync-wave" "-3") }}{{ end }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: {{ .Values.serviceAccount.automount }}
{{- end }}
