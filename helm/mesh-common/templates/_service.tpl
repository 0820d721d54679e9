{{/* Pods without autoscaling. */}}
{{- define "service.replicas" -}}
{{- if kindIs "invalid" .Values.replicaCount }}2{{ else }}{{ int .Values.replicaCount }}{{ end }}
{{- end }}

{{/* The fewest pods that there are by intention. */}}
{{- define "service.fewest" -}}
{{- if eq .Values.autoscaling.mode "none" }}{{ include "service.replicas" . }}{{ else }}{{ int .Values.autoscaling.minReplicas }}{{ end }}
{{- end }}

{{/* `preStop.sleep` came with Kubernetes 1.30; there is no shell in the image that could sleep. */}}
{{- define "service.preStop" -}}
{{- if and (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) (gt (int .Values.preStopSleepSeconds) 0) }}{{ int .Values.preStopSleepSeconds }}{{ end }}
{{- end }}

{{- define "service.grace" -}}
{{- $least := add (int .Values.config.drainSeconds) (int .Values.preStopSleepSeconds) 10 | int -}}
{{- $given := .Values.terminationGracePeriodSeconds -}}
{{- if kindIs "invalid" $given }}{{ $least }}
{{- else if lt (int $given) $least }}{{ fail (printf "%s: terminationGracePeriodSeconds is %d, less than config.drainSeconds + preStopSleepSeconds + 10 = %d: pods would be killed while they finish" .Chart.Name (int $given) $least) }}
{{- else }}{{ int $given }}
{{- end }}
{{- end }}

{{/* A number of `config` as a variable, when it is set. */}}
{{- define "service.number" -}}
{{- if not (kindIs "invalid" .value) }}
- name: {{ .name }}
  value: {{ int64 .value | quote }}
{{- end }}
{{- end }}

{{/* What every process of the service is told. */}}
{{- define "service.processEnv" -}}
{{- $config := .Values.config -}}
{{ include "mesh-common.natsEnv" . }}
- name: MESH_LISTEN
  value: {{ printf (ternary "[%s]:%d" "%s:%d" (contains ":" $config.address)) $config.address (int $config.port) | quote }}
- name: MESH_DRAIN_SECONDS
  value: {{ int64 $config.drainSeconds | quote }}
- name: MESH_LOG_FORMAT
  value: {{ $config.logFormat }}
{{- with $config.log }}
- name: MESH_LOG
  value: {{ . | quote }}
{{- end }}
{{- with $config.otlpEndpoint }}
- name: MESH_OTLP_ENDPOINT
  value: {{ . | quote }}
{{- end }}
{{- include "service.number" (dict "name" "MESH_CONCURRENCY" "value" $config.concurrency) }}
{{- include "service.number" (dict "name" "MESH_NEWER_VERSION_WAIT_SECONDS" "value" $config.newerVersionWaitSeconds) }}
{{- end }}

{{/* What a process with a database is told beside it. A service without one refuses these as unknown. */}}
{{- define "service.storeEnv" -}}
{{- $config := .Values.config -}}
{{ include "mesh-common.databaseEnv" (dict "root" .) }}
{{- include "mesh-common.relayEnv" . }}
{{- include "service.sidecarEnv" . }}
{{- include "service.number" (dict "name" "MESH_DATABASE_CONNECTIONS_MAX" "value" $config.databaseConnectionsMax) }}
{{- include "service.number" (dict "name" "MESH_RECONCILE_SECONDS" "value" $config.reconcileSeconds) }}
{{- include "service.number" (dict "name" "MESH_OUTBOX_SENT_RETENTION_DAYS" "value" $config.outboxSentRetentionDays) }}
{{- include "service.number" (dict "name" "MESH_INBOX_RETENTION_DAYS" "value" $config.inboxRetentionDays) }}
{{- include "service.number" (dict "name" "MESH_REDRIVE_HORIZON_DAYS" "value" $config.redriveHorizonDays) }}
{{- include "service.number" (dict "name" "MESH_IDEMPOTENCY_RETENTION_DAYS" "value" $config.idempotencyRetentionDays) }}
{{- include "service.number" (dict "name" "MESH_DISCARDED_RETENTION_DAYS" "value" $config.discardedRetentionDays) }}
{{- end }}

{{/* The variables that the team adds. */}}
{{- define "service.extraEnv" -}}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "service.serveEnv" -}}
{{ include "service.processEnv" . }}
{{- if .Values.database.enabled }}
{{ include "service.storeEnv" . }}
- name: MESH_RELAY
  value: {{ ternary "off" "inside" (eq .Values.relay.mode "deployment") | quote }}
{{- end }}
{{- include "service.extraEnv" . }}
{{- end }}

{{- define "service.serveResources" -}}
{{ toYaml (ternary .Values.resources .Values.relay.resources (empty .Values.sidecar.of)) }}
{{- end }}

{{- define "service.container" -}}
image: {{ include (ternary "mesh-common.image" "service.sidecarImage" (empty .Values.sidecar.of)) . | quote }}
{{- include "service.sidecarCommand" . | default (include "service.command" .) }}
{{ include "service.containerSettings" . }}
{{- end }}

{{- define "service.command" -}}
{{- with .Values.command }}
command: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "service.containerSettings" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with .Values.securityContext }}
securityContext:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.extraEnvFrom }}
envFrom:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Mounts of a process: nats and database are left out where it uses neither. */}}
{{- define "service.mounts" -}}
{{- $mounts := print (include "mesh-common.natsMounts" .) (include "service.subscribersMounts" .) -}}
{{- if .Values.database.enabled }}{{ $mounts = printf "%s%s" $mounts (include "mesh-common.databaseMounts" (dict "root" .)) }}{{ end -}}
{{- include "service.withExtra" (dict "key" "volumeMounts" "items" $mounts "extra" .Values.extraVolumeMounts) }}
{{- end }}

{{- define "service.volumes" -}}
{{- $volumes := print (include "mesh-common.natsVolumes" .) (include "service.programVolumes" .) (include "service.subscribersVolumes" .) -}}
{{- $of := dict "root" . "migrates" (eq .Values.migrations.mode "initContainer") -}}
{{- if .Values.database.enabled }}{{ $volumes = printf "%s%s" $volumes (include "mesh-common.databaseVolumes" $of) }}{{ end -}}
{{- include "service.withExtra" (dict "key" "volumes" "items" $volumes "extra" .Values.extraVolumes) }}
{{- end }}

{{/* The volumes of a Deployment's pod: those of its process, and those of the check on a first install. */}}
{{- define "service.podVolumes" -}}
{{- $volumes := concat ((include "service.volumes" . | fromYaml).volumes | default list) (include "service.installCheckVolumes" . | fromYamlArray) -}}
{{- include "service.withExtra" (dict "key" "volumes" "items" "" "extra" $volumes) }}
{{- end }}

{{/* A list under `key`: `items` of ours as text, and those that the team adds. Nothing when there are none. */}}
{{- define "service.withExtra" -}}
{{- $items := .items -}}
{{- with .extra }}{{ $items = printf "%s\n%s" $items (toYaml .) }}{{ end -}}
{{- with trim $items -}}
{{ $.key }}:
  {{- . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The container that brings the tables up to date. It needs the database and nothing else. */}}
{{- define "service.migrate" -}}
{{- $of := dict "root" . "migrates" true -}}
- name: migrate
  args: ["migrate"]
  {{- include "service.container" . | nindent 2 }}
  env:
    {{- include "mesh-common.databaseEnv" $of | nindent 4 }}
    {{- include "mesh-common.migrationEnv" . | nindent 4 }}
    {{- include "service.extraEnv" . | nindent 4 }}
  resources:
    {{- toYaml .Values.migrations.resources | nindent 4 }}
  {{- $mounts := dict "key" "volumeMounts" "items" (include "mesh-common.databaseMounts" $of) "extra" .Values.extraVolumeMounts }}
  {{- include "service.withExtra" $mounts | nindent 2 }}
{{- end }}

{{/* The init containers that migrate, unless a hook or somebody else does. */}}
{{- define "service.migrations" -}}
{{- if and .Values.database.enabled (eq .Values.migrations.mode "initContainer") }}
{{ include "service.migrate" . }}
{{- include "service.programMigrate" . }}
{{- end }}
{{- end }}

{{/* The container of the runtime: a service in Rust, or a sidecar. In a team's own pod, its names must not be those of the team. */}}
{{- define "service.serve" -}}
- name: {{ ternary "serve" "mesh" (not .isOwnChart) }}
  args: ["serve"]
  {{- include "service.container" . | nindent 2 }}
  env:
    {{- include "service.serveEnv" . | nindent 4 }}
  ports:
    - name: {{ include "service.portName" . }}
      containerPort: {{ .Values.config.port }}
  {{- $probes := include "service.probes" . }}
  {{- if not .Values.sidecar.of }}{{ $probes = include "service.programProbes" (dict "root" . "ours" $probes) }}{{ end }}
  {{- $probes | nindent 2 }}
  {{- with include "service.preStop" . }}
  lifecycle:
    preStop:
      sleep:
        seconds: {{ . }}
  {{- end }}
  resources:
    {{- include "service.serveResources" . | nindent 4 }}
  {{- include "service.mounts" . | nindent 2 }}
{{- end }}

{{- define "service.portName" -}}
{{ ternary "http" "mesh" (not .isOwnChart) }}
{{- end }}

{{- define "service.probes" -}}
startupProbe:
  httpGet:
    path: /livez
    port: {{ include "service.portName" . }}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: {{ max 1 (div (int .Values.startupSeconds) 2) }}
# Whether the process answers, and nothing else: an outage of NATS or of the database must not restart every pod.
livenessProbe:
  httpGet:
    path: /livez
    port: {{ include "service.portName" . }}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
readinessProbe:
  httpGet:
    path: /readyz
    port: {{ include "service.portName" . }}
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 2
{{- end }}

{{/* The probes of the program's container: `dict "root" $ "ours" TEXT`. Each one in the values replaces ours as a whole. */}}
{{- define "service.programProbes" -}}
{{- $probes := fromYaml .ours }}
{{- range $kind, $probe := .root.Values.probes }}
{{- if $probe }}{{ $_ := set $probes (print $kind "Probe") $probe }}{{ end }}
{{- end }}
{{- toYaml $probes }}
{{- end }}
