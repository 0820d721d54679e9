{{/*
Small files for a hook's pod, as a map from path to text. A hook runs before the release's ConfigMaps exist or change, so the files
are annotations of the pod, which the downward API mounts. A pod's annotations hold 256 KiB.
*/}}
{{- define "mesh-common.fileAnnotations" -}}
{{- range $number, $path := keys . | sortAlpha }}
sagamesh/file-{{ $number }}: {{ get $ $path | toJson }}
{{- end }}
{{- end }}

{{- define "mesh-common.fileVolume" -}}
- name: declaration
  downwardAPI:
    items:
      {{- range $number, $path := keys . | sortAlpha }}
      - path: {{ $path }}
        fieldRef:
          fieldPath: metadata.annotations['sagamesh/file-{{ $number }}']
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

{{/*
Annotations of a Job that every revision runs. Argo CD has no revisions, so the Job keeps its name there, and runs again only as a hook
of Argo CD. The phase is that of the other objects, because NATS may be among them. Flux must not take the Job's expiry for drift.
*/}}
{{- define "mesh-common.everySync" -}}
argocd.argoproj.io/hook: Sync
argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
helm.toolkit.fluxcd.io/driftDetection: disabled
{{- end }}

{{/*
Such a Job expires, because Helm can lose track of it. After a refused upgrade, `helm uninstall` removes the objects of the refused
revision, whose Job has another name. Nobody waits for this Job, so its log stays longer than a hook's.
*/}}
{{- define "mesh-common.expiresAfterADay" -}}
ttlSecondsAfterFinished: 86400
{{- end }}

{{/*
Goes into the name of such a Job. The revision is not enough: after a reinstall, Helm would adopt a finished Job that it had lost
track of, and nothing would run. So the release's existing Jobs count too.
*/}}
{{- define "mesh-common.attempt" -}}
{{- .Release.Revision }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $.Release.Name }} {{ .metadata.name }}{{ end }}
{{- end }}
{{- end }}

{{/*
`true` if a rollback must first delete the Job of its target revision. A refused upgrade leaves that Job in place, and Helm 3 fails a
rollback on an object that exists although the last revision lacks it. A hook with the Job's name deletes it. Tools that only render
the chart refuse a repeated name, and `lookup` gives them nothing.
*/}}
{{- define "mesh-common.rollbackDeletesJob" -}}
{{- if and (hasPrefix "v3." .Capabilities.HelmVersion.Version) (lookup "batch/v1" "Job" .Release.Namespace "") }}true{{ end }}
{{- end }}

{{/* `true` if the release includes the chart `mesh`, which redefines this. An empty definition never replaces another. */}}
{{- define "mesh-common.releaseHasMesh" }}{{ end }}

{{/* The annotations of a pod that runs once, as JSON. An injected agent must be told to end with it. */}}
{{- define "mesh-common.jobPodAnnotations" -}}
{{- mergeOverwrite dict (.Values.podAnnotations | default dict) (.Values.jobPodAnnotations | default dict) | toJson }}
{{- end }}
