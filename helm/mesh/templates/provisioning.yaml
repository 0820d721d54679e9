{{- if eq .Values.provisioning.mode "job" }}
{{- /*
The pod of a Job cannot be changed, so whatever changes has a Job of its own, and each revision has one; Helm takes the one before
away. Nothing is deleted in NATS, and what would lose events is refused: applying the same again, or an older declaration after a
rollback, loses none. A pod that failed stays for a day, with its log.
*/}}
{{- $spec := include "mesh.provisioningSpec" . }}
{{- $hash := print (include "mesh-common.attempt" .) (include "mesh.declaration" .) $spec | sha256sum | trunc 8 }}
{{- $of := dict "root" . "component" "provisioning" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-apply-{{ $hash }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- toYaml (merge dict (.Values.provisioning.annotations | default dict) (include "mesh-common.everySync" . | fromYaml)) | nindent 4 }}
spec:
  {{- $spec | nindent 2 }}
{{- if include "mesh-common.rollbackDeletesJob" . }}
---
# This hook has no work. Helm deletes the Job above to make room for it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-apply-{{ $hash }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- include "mesh-common.jobHookAnnotations" "pre-rollback" | nindent 4 }}
spec:
  activeDeadlineSeconds: 120
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      annotations: {{ include "mesh-common.jobPodAnnotations" . }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- include "mesh.container" (dict "root" . "name" "version" "args" (list "--version")) | nindent 8 }}
          resources:
            {{- toYaml .Values.provisioning.resources | nindent 12 }}
{{- end }}
{{- end }}
{{- define "mesh.provisioningSpec" -}}
{{- $of := dict "root" . "component" "provisioning" -}}
backoffLimit: {{ .Values.provisioning.backoffLimit }}
activeDeadlineSeconds: {{ .Values.provisioning.deadlineSeconds }}
{{ include "mesh-common.expiresAfterADay" . }}
{{ include "mesh-common.failAtOnce" . }}
template:
  metadata:
    labels:
      {{- include "mesh-common.podLabels" $of | nindent 6 }}
    {{- with include "mesh-common.jobPodAnnotations" . | fromJson }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    {{- include "mesh-common.pod" $of | nindent 4 }}
    serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
    restartPolicy: Never
    containers:
      {{- /* It gives up before the deadline, at which Kubernetes would delete the pod and its log. */}}
      {{- $wait := max 1 (sub .Values.provisioning.deadlineSeconds 20) | toString }}
      {{- include "mesh.meshctl" (dict "root" . "verb" "apply" "flags" (list "--wait" $wait)) | nindent 6 }}
    volumes:
      {{- include "mesh.declarationVolume" . | nindent 6 }}
      {{- include "mesh-common.natsVolumes" . | nindent 6 }}
{{- end }}
