{{- $scaling := .Values.autoscaling }}
{{- $of := dict "root" . "component" "serve" }}
{{- if eq $scaling.mode "hpa" }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "mesh-common.fullname" . }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: {{ include "mesh-common.fullname" . }}
  minReplicas: {{ $scaling.minReplicas }}
  maxReplicas: {{ $scaling.maxReplicas }}
  {{- with $scaling.behavior }}
  behavior:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  metrics:
    {{- toYaml $scaling.hpa.metrics | nindent 4 }}
{{- else if eq $scaling.mode "keda" }}
{{- $keda := $scaling.keda }}
{{- /* KEDA prefers the account in the Secret to the trigger's, and falls back if the Secret lacks the key. */}}
{{- $accountSecret := ternary (include "mesh-common.natsSecret" .) "" (empty $keda.account) }}
{{- if $accountSecret }}
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ include "mesh-common.fullname" . }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  secretTargetRef:
    - parameter: account
      name: {{ $accountSecret }}
      key: account
---
{{- end }}
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ include "mesh-common.fullname" . }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  scaleTargetRef:
    name: {{ include "mesh-common.fullname" . }}
  minReplicaCount: {{ $scaling.minReplicas }}
  maxReplicaCount: {{ $scaling.maxReplicas }}
  pollingInterval: {{ $keda.pollingInterval }}
  fallback:
    failureThreshold: {{ $keda.fallbackAfter }}
    replicas: {{ $keda.fallbackReplicas }}
  {{- with $scaling.behavior }}
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        {{- toYaml . | nindent 8 }}
  {{- end }}
  triggers:
    - type: nats-jetstream
      {{- if $accountSecret }}
      authenticationRef:
        name: {{ include "mesh-common.fullname" . }}
      {{- end }}
      metadata:
        natsServerMonitoringEndpoint: {{ $keda.monitoringEndpoint | quote }}
        useHttps: {{ $keda.useHttps | quote }}
        account: {{ $keda.account | default "$G" | quote }}
        stream: EVT
        consumer: {{ $keda.durable | default .Values.provisioning.service | default (include "mesh-common.name" .) | quote }}
        lagThreshold: {{ int64 $keda.lagThreshold | quote }}
{{- end }}
