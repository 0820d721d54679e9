{{- if and .Values.tests.enabled (ne .Values.provisioning.mode "none") }}
{{- $of := dict "root" . "component" "test" }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "mesh-common.fullname" . }}-test
  labels:
    {{- include "mesh-common.podLabels" $of | nindent 4 }}
  annotations:
    {{- toYaml (merge (include "mesh-common.testAnnotations" . | fromYaml) (include "mesh-common.jobPodAnnotations" . | fromJson)) | nindent 4 }}
spec:
  {{- include "mesh-common.pod" $of | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 120
  containers:
    {{- include "mesh.meshctl" (dict "root" . "verb" "diff") | nindent 4 }}
  volumes:
    {{- include "mesh.declarationVolume" . | nindent 4 }}
    {{- include "mesh-common.natsVolumes" . | nindent 4 }}
{{- end }}
