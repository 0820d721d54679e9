{{- if include "mesh.hasObserver" . }}
{{- include "mesh.observerGuards" . }}
{{- $observer := .Values.observer }}
{{- $name := include "mesh.observerName" . }}
{{- $of := dict "root" . "component" "observer" }}
{{- /* The library's templates read `nats` and `database` at the top of the values, so they get a root with the observer's there. */}}
{{- $nats := merge (dict) $observer.nats (pick .Values.nats "url" "tls") }}
{{- $database := merge (dict "migration" (dict "clientSecret" "")) $observer.database }}
{{- $own := dict "Chart" .Chart "Release" .Release "natsUser" "mesh-observer" "Values" (dict "global" .Values.global "nats" $nats "database" $database) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  # One process writes the read model. The overlap of two during a rollout is safe.
  replicas: 1
  minReadySeconds: 5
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
      {{- /* It exits when NATS is unreachable at its start, which a server of the same release still is. */}}
      {{- if and (eq .Values.provisioning.mode "job") (or .Values.server.enabled (include "mesh-common.devStack" .)) }}
      initContainers:
        {{- include "mesh.container" (dict "root" . "name" "wait" "args" (list "pod" "wait" "--user" "mesh-observer")) | nindent 8 }}
          env:
            {{- include "mesh-common.natsEnv" $own | nindent 12 }}
          resources:
            {{- toYaml .Values.provisioning.resources | nindent 12 }}
          {{- with include "mesh-common.natsMounts" $own | trim }}
          volumeMounts:
            {{- . | nindent 12 }}
          {{- end }}
      {{- end }}
      containers:
        - name: observer
          args: ["observer"]
          image: {{ include "mesh-common.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "mesh.observerEnv" . | nindent 12 }}
            {{- include "mesh-common.natsEnv" $own | nindent 12 }}
            {{- include "mesh-common.databaseTlsEnv" (dict "root" $own) | nindent 12 }}
          ports:
            - name: http
              containerPort: 8080
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            {{- toYaml $observer.resources | nindent 12 }}
          {{- with print (include "mesh-common.natsMounts" $own) (include "mesh-common.databaseMounts" (dict "root" $own)) | trim }}
          volumeMounts:
            {{- . | nindent 12 }}
          {{- end }}
      {{- with print (include "mesh-common.natsVolumes" $own) (include "mesh-common.databaseVolumes" (dict "root" $own)) | trim }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  {{- with $observer.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: ClusterIP
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: http
      port: {{ $observer.service.port }}
      targetPort: http
{{- if or $observer.serviceMonitor.enabled .Values.metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- $more := $observer.serviceMonitor.labels | default .Values.metrics.prometheusRule.labels }}
    {{- include "mesh-common.labelsWith" (dict "root" . "component" "observer" "more" $more) | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ $observer.serviceMonitor.interval }}
      # The metrics' label `service` names the service that has to act. The target's label of that name would replace it.
      honorLabels: true
{{- end }}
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
  {{- with $observer.networkPolicy.from }}
  ingress:
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - port: http
          protocol: TCP
  {{- end }}
  egress:
    {{- include "mesh-common.dnsEgress" .Values.networkPolicy.dns | nindent 4 }}
    {{- include "mesh-common.egress" .Values.networkPolicy.nats | nindent 4 }}
    {{- include "mesh-common.egress" $observer.networkPolicy.database | nindent 4 }}
{{- end }}
{{- end }}
