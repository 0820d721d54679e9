{{- if .Values.tests.enabled }}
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
  serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
  restartPolicy: Never
  activeDeadlineSeconds: 120
  {{- include "service.withExtra" (dict "key" "initContainers" "items" (include "service.extraInitContainers" .)) | nindent 2 }}
  containers:
    # It is told what the service is told, the address of a separate relay included, and changes nothing.
    - name: check
      args: ["check"]
      {{- include "service.container" . | nindent 6 }}
      env:
        {{- include "service.processEnv" . | nindent 8 }}
        {{- if .Values.database.enabled }}
        {{- include "service.storeEnv" . | nindent 8 }}
        {{- end }}
        {{- include "service.extraEnv" . | nindent 8 }}
      resources:
        {{- toYaml .Values.migrations.resources | nindent 8 }}
      {{- include "service.mounts" . | nindent 6 }}
  {{- include "service.volumes" . | nindent 2 }}
{{- end }}
