{{- if include "mesh-common.devStack" . }}
{{- $of := dict "root" . "component" "dev-postgres" }}
{{- $name := include "mesh-common.devName" (dict "root" . "what" "postgres") }}
{{- $server := .Values.devStack.postgres }}
{{- $databases := .Values.devStack.databases | default list }}
{{- range .Values.devStack.services }}
{{- $service := fromYaml . }}
{{- if dig "database" "enabled" true $service }}{{ $databases = append $databases $service.nameOverride | uniq }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
data:
  databases.sql: |
    {{- range $databases }}
    create role {{ . | quote }} login;
    create database {{ . | quote }} owner {{ . | quote }};
    revoke all on database {{ . | quote }} from public;
    {{- end }}
{{- range $databases }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "mesh-common.devName" (dict "root" $ "what" (printf "database-%s" .)) }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
stringData:
  uri: {{ printf "postgres://%s@%s:5432/%s" . $name . | quote }}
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
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: postgres
      port: 5432
      targetPort: postgres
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
        # The databases are made when the volume is empty, and never again.
        {{- toYaml (merge (dict "checksum/databases" (join "," $databases | sha256sum)) (.Values.podAnnotations | default dict)) | nindent 8 }}
    spec:
      automountServiceAccountToken: {{ .Values.serviceAccount.automount }}
      enableServiceLinks: false
      {{- include "mesh-common.imagePullSecrets" . | nindent 6 }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      securityContext:
        runAsNonRoot: true
        runAsUser: {{ $server.user }}
        runAsGroup: {{ $server.user }}
        fsGroup: {{ $server.user }}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
      containers:
        - name: postgres
          image: {{ include "mesh.serverImage" (dict "root" . "image" $server.image "statefulSet" $name) | quote }}
          {{- with .Values.devStack.services }}
          # A pod of a service on a library may open 38 connections, and a rollout has two.
          args: ["-c", "max_connections={{ add 100 (mul 76 (len .)) }}"]
          {{- end }}
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: PGDATA
              value: /data/pgdata
            - name: POSTGRES_HOST_AUTH_METHOD
              value: trust
          ports:
            - name: postgres
              containerPort: 5432
          startupProbe:
            tcpSocket:
              port: postgres
            periodSeconds: 2
            failureThreshold: 90
          readinessProbe:
            tcpSocket:
              port: postgres
            periodSeconds: 5
          livenessProbe:
            tcpSocket:
              port: postgres
            periodSeconds: 20
            failureThreshold: 6
          resources:
            {{- toYaml $server.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - name: databases
              mountPath: /docker-entrypoint-initdb.d
              readOnly: true
            - name: run
              mountPath: /var/run/postgresql
            - name: scratch
              mountPath: /tmp
      volumes:
        - name: databases
          configMap:
            name: {{ $name }}
        - name: run
          emptyDir: {}
        - name: scratch
          emptyDir: {}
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
