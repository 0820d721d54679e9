{{- if eq .Values.relay.mode "deployment" }}
{{- $of := dict "root" . "component" "relay" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "mesh-common.fullname" . }}-relay
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  replicas: {{ .Values.relay.replicaCount }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  progressDeadlineSeconds: {{ .Values.progressDeadlineSeconds }}
  revisionHistoryLimit: {{ .Values.revisionHistoryLimit }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  selector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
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
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      terminationGracePeriodSeconds: {{ include "service.grace" . }}
      {{- include "mesh-common.spread" $of | nindent 6 }}
      {{- include "service.initContainers" . | nindent 6 }}
      containers:
        - name: relay
          args: ["relay"]
          {{- include "service.container" . | nindent 10 }}
          env:
            {{- include "service.processEnv" . | nindent 12 }}
            {{- include "service.storeEnv" . | nindent 12 }}
            {{- include "service.extraEnv" . | nindent 12 }}
          ports:
            - name: http
              containerPort: {{ .Values.config.port }}
          {{- include "service.probes" . | nindent 10 }}
          resources:
            {{- toYaml .Values.relay.resources | nindent 12 }}
          {{- include "service.mounts" . | nindent 10 }}
      {{- include "service.podVolumes" . | nindent 6 }}
{{- end }}
