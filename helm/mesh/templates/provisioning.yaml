{{- if eq .Values.provisioning.mode "job" }}
{{- /*
The pod of a Job cannot be changed, so whatever changes has a Job of its own, and each revision has one; Helm takes the one before
away. Nothing is deleted in NATS, and what would lose facts is refused: applying the same again, or an older declaration after a
rollback, loses none. A pod that failed stays, with its log.
*/}}
{{- $spec := include "mesh.provisioningSpec" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-apply-{{ print .Release.Revision (include "mesh.declaration" .) $spec | sha256sum | trunc 8 }}
  labels:
    {{- include "mesh-common.labels" (dict "root" . "component" "provisioning") | nindent 4 }}
  {{- with .Values.provisioning.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
{{- define "mesh.provisioningSpec" -}}
{{- $of := dict "root" . "component" "provisioning" -}}
backoffLimit: {{ .Values.provisioning.backoffLimit }}
activeDeadlineSeconds: {{ .Values.provisioning.deadlineSeconds }}
{{ include "mesh-common.failAtOnce" . }}
template:
  metadata:
    labels:
      {{- include "mesh-common.podLabels" $of | nindent 6 }}
    {{- with .Values.podAnnotations }}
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
