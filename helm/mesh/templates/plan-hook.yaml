{{- if eq .Values.provisioning.mode "job" }}
{{- /*
Fails an upgrade whose declarations would be refused, before anything has changed: Helm does not wait for the Job that applies them.
Where NATS is unreachable it passes, since the upgrade may be what repairs that.
*/}}
{{- $of := dict "root" . "component" "provisioning" }}
{{- $files := dict }}
{{- range $path, $config := include "mesh.declaration" . | fromJson }}{{ $_ := set $files $path (toJson $config) }}{{ end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-plan
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- include "mesh-common.jobHookAnnotations" "pre-upgrade" | nindent 4 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 120
  ttlSecondsAfterFinished: 3600
  {{- include "mesh-common.failAtOnce" . | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      annotations:
        {{- toYaml (merge (include "mesh-common.fileAnnotations" $files | fromYaml) (include "mesh-common.jobPodAnnotations" . | fromJson)) | nindent 8 }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- include "mesh.meshctl" (dict "root" . "verb" "plan" "flags" (list "--wait" "10" "--if-reachable")) | nindent 8 }}
      volumes:
        {{- include "mesh-common.fileVolume" $files | nindent 8 }}
        {{- include "mesh-common.natsVolumes" . | nindent 8 }}
{{- end }}
