{{- if .Values.server.enabled }}
{{- /* The names are fixed, because `meshctl secrets create` has put them into the certificates before there was a release. */}}
{{- include "mesh.serverGuards" . }}
{{- $of := dict "root" . "component" "nats" }}
{{- $server := .Values.server }}
{{- $config := include "mesh.serverConfig" . }}
{{- $watched := list "users.conf" "client/tls.crt" "client/tls.key" "routes/tls.crt" "routes/tls.key" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: nats-config
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
data:
  nats.conf: |
    {{- $config | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: nats
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: client
      port: 4222
      targetPort: client
      # NATS speaks first, so a proxy that waits for the client's first bytes to detect the protocol would hang.
      appProtocol: tcp
---
apiVersion: v1
kind: Service
metadata:
  name: nats-headless
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  clusterIP: None
  # A server is ready only once it has found the others.
  publishNotReadyAddresses: true
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: cluster
      port: 6222
      targetPort: cluster
      appProtocol: tcp
    - name: monitor
      port: 8222
      targetPort: monitor
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nats
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  replicas: {{ $server.replicas }}
  serviceName: nats-headless
  podManagementPolicy: Parallel
  # Time for clients to find a server again before the next is replaced.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      annotations:
        {{- toYaml (merge (dict "checksum/config" (sha256sum $config)) (.Values.podAnnotations | default dict)) | nindent 8 }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      terminationGracePeriodSeconds: 60
      # For the reloader's signal.
      shareProcessNamespace: true
      topologySpreadConstraints:
        {{- range $key, $otherwise := dict "kubernetes.io/hostname" "DoNotSchedule" "topology.kubernetes.io/zone" "ScheduleAnyway" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $otherwise }}
          {{- if and (eq $otherwise "DoNotSchedule") (gt (int $server.minNodes) 1) }}
          # While a node is drained, its server waits, and does not join another.
          minDomains: {{ min $server.minNodes $server.replicas }}
          {{- end }}
          # A node that repels the pods would count as an empty one, and keep them off the others.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "mesh-common.selectorLabels" $of | nindent 14 }}
        {{- end }}
      containers:
        {{- /* It starts first, so that it misses no change after the server has read the files. */}}
        {{- $args := list "pod" "reload" "--pid-file" "/var/run/nats/nats.pid" }}
        {{- range $watched }}{{ $args = append $args (printf "/etc/nats/%s" .) }}{{ end }}
        {{- include "mesh.container" (dict "root" . "name" "reloader" "args" $args) | nindent 8 }}
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
            limits:
              memory: 64Mi
          volumeMounts:
            - name: config
              mountPath: /etc/nats
              readOnly: true
            - name: pid
              mountPath: /var/run/nats
        - name: nats
          image: {{ include "mesh.serverImage" (dict "root" . "image" $server.image "statefulSet" "nats") | quote }}
          args: ["--config", "/etc/nats/nats.conf"]
          {{- with .Values.securityContext }}
          securityContext:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- with include "mesh.goMemoryLimit" $server.resources }}
            {{- . | nindent 12 }}
            {{- end }}
          # In lame duck mode the server hands over its leaderships and lets clients move, and ignores the SIGTERM that follows.
          lifecycle:
            preStop:
              exec:
                command: [nats-server, --signal, ldm=/var/run/nats/nats.pid]
          ports:
            - name: client
              containerPort: 4222
            - name: cluster
              containerPort: 6222
            - name: monitor
              containerPort: 8222
          # Passes when the server's copies have caught up, so a rollout never takes a stream's majority.
          startupProbe:
            httpGet:
              path: /healthz
              port: monitor
            periodSeconds: 3
            timeoutSeconds: 5
            failureThreshold: 600
          readinessProbe:
            httpGet:
              path: /healthz?js-server-only=true
              port: monitor
            timeoutSeconds: 5
          # What is stored is no reason to restart the server that stores it.
          livenessProbe:
            httpGet:
              path: /healthz?js-enabled-only=true
              port: monitor
            periodSeconds: 30
            timeoutSeconds: 5
          resources:
            {{- toYaml $server.resources | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/nats
              readOnly: true
            - name: pid
              mountPath: /var/run/nats
            - name: data
              mountPath: /data
      volumes:
        # One volume, so that a certificate and its key change together.
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap:
                  name: nats-config
              - configMap:
                  name: mesh-users
              {{- range $folder, $secret := dict "client" "nats-tls" "routes" "nats-routes" }}
              - secret:
                  name: {{ $secret }}
                  items:
                    - key: tls.crt
                      path: {{ $folder }}/tls.crt
                    - key: tls.key
                      path: {{ $folder }}/tls.key
              {{- end }}
        - name: pid
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $server.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $server.storage }}
{{- if gt (int $server.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nats
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- $servers := list (dict "podSelector" (dict "matchLabels" (include "mesh-common.selectorLabels" $of | fromYaml))) }}
{{- $toolbox := dict "podSelector" (dict "matchLabels" (include "mesh-common.selectorLabels" (dict "root" . "component" "toolbox") | fromYaml)) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nats
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  ingress:
    # Teams connect from any namespace, and their keys admit them.
    - ports:
        - port: 4222
          protocol: TCP
    - from:
        {{- toYaml $servers | nindent 8 }}
      ports:
        - port: 6222
          protocol: TCP
    - from:
        {{- toYaml (prepend $server.monitorFrom $toolbox) | nindent 8 }}
      ports:
        - port: 8222
          protocol: TCP
  egress:
    {{- include "mesh-common.dnsEgress" .Values.networkPolicy.dns | nindent 4 }}
    {{- include "mesh-common.egress" (dict "port" 6222 "to" $servers) | nindent 4 }}
{{- end }}
{{- end }}
