{{- if .Values.toolbox.enabled }}
{{- $name := printf "%s-toolbox" (include "mesh-common.fullname" .) }}
{{- $of := dict "root" . "component" "toolbox" }}
{{- $monitor := "" }}
{{- if .Values.server.enabled }}{{ $monitor = "nats-headless" }}
{{- else if include "mesh-common.devStack" . }}{{ $monitor = include "mesh-common.devName" (dict "root" . "what" "nats") }}
{{- end }}
{{- /* NACK stores no declarations in the mesh, so `doctor` finds them in `nats/` of the working directory. */}}
{{- $hasFiles := eq .Values.provisioning.mode "nack" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  replicas: 1
  minReadySeconds: 1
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
      {{- include "mesh-common.spread" $of | nindent 6 }}
      containers:
        {{- include "mesh.container" (dict "root" . "name" "meshctl" "args" (list "pod" "idle")) | nindent 8 }}
          workingDir: /scratch
          env:
            {{- include "mesh-common.natsEnv" . | nindent 12 }}
            {{- with $monitor }}
            - name: MESH_NATS_MONITOR_URL
              value: http://{{ . }}:8222
            {{- end }}
          resources:
            {{- toYaml .Values.toolbox.resources | nindent 12 }}
          volumeMounts:
            - name: scratch
              mountPath: /scratch
            - name: temporary
              mountPath: /tmp
            {{- if $hasFiles }}
            - name: declaration
              mountPath: /scratch/nats
              readOnly: true
            {{- end }}
            {{- include "mesh-common.natsMounts" . | nindent 12 }}
      volumes:
        - name: scratch
          emptyDir: {}
        - name: temporary
          emptyDir: {}
        {{- if $hasFiles }}
        {{- include "mesh.declarationVolume" . | nindent 8 }}
        {{- end }}
        {{- include "mesh-common.natsVolumes" . | nindent 8 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  egress:
    {{- include "mesh-common.dnsEgress" .Values.networkPolicy.dns | nindent 4 }}
    {{- include "mesh-common.egress" .Values.networkPolicy.nats | nindent 4 }}
    {{- if $monitor }}
    {{- include "mesh-common.egress" (dict "port" 8222 "to" (list (dict "podSelector" dict))) | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
