{{- if include "service.startsFirst" . }}
{{- /*
Migrates and starts a new build once, before its declarations are applied: from then on, the keys of a new subscriber wait for that
build. The process consumes nothing, and no Service selects its pod.
*/}}
{{- $of := dict "root" . "component" "start" }}
{{- $name := print (include "mesh-common.fullname" .) "-start" }}
{{- $weight := include "service.migrationWeight" . | int }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- include "mesh-common.jobHookAnnotations" "pre-upgrade" | nindent 4 }}
    helm.sh/hook-weight: {{ add $weight 1 | quote }}
spec:
  # As long as a rollout may take. Helm usually gives up first, and the pod then still shows why it waits.
  activeDeadlineSeconds: {{ .Values.progressDeadlineSeconds }}
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  {{- include "mesh-common.failAtOnce" . | nindent 2 }}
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
      {{- $account := include "mesh-common.serviceAccountName" . }}
      {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}
      serviceAccountName: {{ $account }}
      {{- end }}
      restartPolicy: Never
      {{- $first := include "service.migrations" . }}
      {{- if .Values.sidecar.of }}
      {{- /* With this policy, the program runs beside the next container, and is stopped when that has ended. */}}
      {{- $first = print $first "\n" (include "service.programProcess" .) "\n  restartPolicy: Always" }}
      {{- end }}
      {{- include "service.withExtra" (dict "key" "initContainers" "items" $first) | nindent 6 }}
      containers:
        - name: start
          args: ["describe"]
          {{- include "service.container" . | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: SAGAMESH_TRY_START
              value: {{ int .Values.startupSeconds | quote }}
            {{- include "service.serveEnv" . | nindent 12 }}
          resources:
            {{- include "service.serveResources" . | nindent 12 }}
          {{- include "service.mounts" . | nindent 10 }}
      {{- include "service.volumes" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: {{ quote $weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  egress:
    {{- include "service.egress" . | nindent 4 }}
{{- end }}
{{- end }}
