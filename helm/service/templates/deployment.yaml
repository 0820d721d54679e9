{{- include "service.guards" . }}
{{- $of := dict "root" . "component" "serve" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "mesh-common.fullname" . }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  {{- if eq .Values.autoscaling.mode "none" }}
  replicas: {{ include "service.replicas" . }}
  {{- end }}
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
        {{- include "service.serve" . | nindent 8 }}
        {{- if .Values.sidecar.of }}
        {{- include "service.program" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- include "service.podVolumes" . | nindent 6 }}
