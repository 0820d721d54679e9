{{- if and .Values.database.enabled (eq .Values.migrations.mode "hook") }}
{{- /*
Runs before anything of the release exists or changes, so it uses only the Secrets and the ServiceAccount that the user
made. A failed Job stays, with its log, until the next attempt.
*/}}
{{- $of := dict "root" . "component" "migrate" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-migrate
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- $ours := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation" }}
    {{- toYaml (merge dict (.Values.migrations.hookAnnotations | default dict) $ours) | nindent 4 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: {{ .Values.migrations.hookDeadlineSeconds }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      {{- if not .Values.serviceAccount.create }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      {{- end }}
      restartPolicy: Never
      {{- $ofProgram := include "service.programMigrate" . | trim }}
      {{- if $ofProgram }}
      initContainers:
        {{- include "service.migrate" . | nindent 8 }}
      {{- end }}
      containers:
        {{- $ofProgram | default (include "service.migrate" .) | nindent 8 }}
      {{- $ours := print (include "mesh-common.databaseVolumes" (dict "root" . "migrates" true)) (include "service.programVolumes" .) }}
      {{- $volumes := dict "key" "volumes" "items" $ours "extra" .Values.extraVolumes }}
      {{- include "service.withExtra" $volumes | nindent 6 }}
{{- end }}
