{{/*
Files for a hook's pod, as a map from path to text. A hook runs before the release's ConfigMaps exist or change, and a ConfigMap that
is a hook would outlive the release. So the files are annotations of the pod, which the downward API mounts.
*/}}
{{- define "mesh-common.fileAnnotations" -}}
{{- range $number, $path := keys . | sortAlpha }}
event-mesh/file-{{ $number }}: {{ get $ $path | toJson }}
{{- end }}
{{- end }}

{{- define "mesh-common.fileVolume" -}}
- name: declaration
  downwardAPI:
    items:
      {{- range $number, $path := keys . | sortAlpha }}
      - path: {{ $path }}
        fieldRef:
          fieldPath: metadata.annotations['event-mesh/file-{{ $number }}']
      {{- end }}
{{- end }}

{{/* A Job of `meshctl streams` ends at its first refusal (1) or bad file (2): another attempt would only hide the reason. */}}
{{- define "mesh-common.failAtOnce" -}}
podFailurePolicy:
  rules:
    - action: FailJob
      onExitCodes:
        operator: In
        values: [1, 2]
{{- end }}

{{/* `helm uninstall` removes no hook, so a test pod goes when it has failed, too. Helm prints its log first, from 3.18 on. */}}
{{- define "mesh-common.testAnnotations" -}}
helm.sh/hook: test
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
helm.sh/hook-output-log-policy: hook-failed
{{- end }}

{{/* Of a Job that is a hook on these events. One that has failed stays until the next attempt, or until its time to live is over. */}}
{{- define "mesh-common.jobHookAnnotations" -}}
helm.sh/hook: {{ . }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
helm.sh/hook-output-log-policy: hook-failed
{{- end }}
