{{- if include "mesh-common.devStack" . }}
{{- $of := dict "root" . "component" "dev-nats" }}
{{- $name := include "mesh-common.devName" (dict "root" . "what" "nats") }}
{{- $server := .Values.devStack.nats }}
{{- $store := div (mul (include "mesh.bytes" $server.storage) 9) 10 }}
{{- /* `meshctl doctor` knows a trial by this name, and does not fail it for having no users. */}}
{{- $config := printf "server_name: mesh-trial\nport: 4222\nhttp: 8222\njetstream {\n  store_dir: /data\n  # What is acknowledged is on the disk.\n  sync_interval: always\n  max_file_store: %d\n}\n" $store }}
{{- $users := "" }}
{{- if .Values.authorization.publicKeys }}
{{- $users = include "mesh.authorization" . }}
{{- $config = print $config "include users.conf\n" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
data:
  nats.conf: |
    {{- $config | nindent 4 }}
  {{- with $users }}
  users.conf: |
    {{- . | nindent 4 }}
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: client
      port: 4222
      targetPort: client
      appProtocol: tcp
    - name: monitor
      port: 8222
      targetPort: monitor
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  replicas: 1
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      annotations:
        {{- toYaml (merge (dict "checksum/config" (print $config $users | sha256sum)) (.Values.podAnnotations | default dict)) | nindent 8 }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: nats
          image: {{ include "mesh.serverImage" (dict "root" . "image" $server.image "statefulSet" $name) | quote }}
          args: ["--config", "/etc/nats/nats.conf"]
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with include "mesh.goMemoryLimit" $server.resources }}
          env:
            {{- . | nindent 12 }}
          {{- end }}
          ports:
            - name: client
              containerPort: 4222
            - name: monitor
              containerPort: 8222
          startupProbe:
            httpGet:
              path: /healthz
              port: monitor
            periodSeconds: 2
            failureThreshold: 90
          readinessProbe:
            httpGet:
              path: /healthz?js-server-only=true
              port: monitor
          # What is stored is no reason to restart the server that stores it.
          livenessProbe:
            httpGet:
              path: /healthz?js-enabled-only=true
              port: monitor
            periodSeconds: 20
          resources:
            {{- toYaml $server.resources | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/nats
              readOnly: true
            - name: data
              mountPath: /data
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.devStack.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $server.storage }}
{{- end }}
