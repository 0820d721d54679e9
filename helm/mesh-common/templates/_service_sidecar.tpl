{{/*
With `sidecar.of`, `image` is a program in another language. The chart's usual containers run the sidecar, and these are added.
*/}}

{{/* The sidecar names this build in the events of deliveries, and a library in those of requests. */}}
{{- define "service.buildEnv" -}}
- name: SAGAMESH_BUILD
  {{- /* A tag may end in a digest, which a build's name has no room for. */}}
  value: {{ .Values.image.digest | default "" | trimPrefix "sha256:" | trunc 12 | default (include "mesh-common.tag" . | splitList "@" | first) | quote }}
{{- end }}

{{- define "service.sidecarImage" -}}
{{- $registry := (.Values.global).imageRegistry | default .Values.image.registry -}}
{{- $default := dict "registry" $registry "repository" "sagamesh/sidecar" "tag" .Chart.AppVersion -}}
{{ include "mesh-common.image" (dict "Chart" .Chart "Values" (dict "image" (merge (deepCopy .Values.sidecar.image) $default))) }}
{{- end }}

{{/*
The command of a sidecar, or with `relay.of`, of the migrator and relay of a service in another language. The images `sidecar` and `meshctl`
both accept it. Kubernetes appends each container's own arguments:
migrate, serve, relay or check.
*/}}
{{- define "service.sidecarCommand" -}}
{{- with .Values.relay.of | default .Values.sidecar.of }}
{{- if not $.Values.database.enabled }}
{{- fail (printf "%s: %s.of needs the database of %s: set database.enabled" $.Chart.Name (ternary "sidecar" "relay" (empty $.Values.relay.of)) .) }}
{{- end }}
command: ["/app", "sidecar", {{ quote . }}]
{{- end }}
{{- end }}

{{/* The variables that make the sidecar deliver. Kubernetes expands `$(NAME)` in a value, and reads `$$` as one `$`. */}}
{{- define "service.sidecarEnv" -}}
{{- if .Values.sidecar.of }}
{{- if include "service.subscribersMap" . }}
- name: MESH_SUBSCRIBERS
  value: /etc/mesh/subscribers/subscribers.toml
{{- else }}
- name: MESH_SUBSCRIBERS_TOML
  value: {{ .Values.sidecar.subscribers | replace "$" "$$" | toJson }}
{{- end }}
{{ include "service.buildEnv" . }}
- name: MESH_PROGRAM_URL
  value: {{ printf "http://%s:%d%s" (ternary "[::1]" "127.0.0.1" (contains ":" .Values.config.address)) (int .Values.sidecar.port) (.Values.sidecar.path | default "") | quote }}
{{- include "service.webhookSecret" . }}
{{- end }}
{{- end }}

{{/* The name of the ConfigMap with `subscribers.toml`, if the text is too long for a variable. Linux allows one 128 KiB. */}}
{{- define "service.subscribersMap" -}}
{{- if and .Values.sidecar.of (gt (len .Values.sidecar.subscribers) 100000) -}}
{{ include "mesh-common.fullname" . }}-subscribers-{{ sha256sum .Values.sidecar.subscribers | trunc 8 }}
{{- end }}
{{- end }}

{{- define "service.subscribersMounts" -}}
{{- if include "service.subscribersMap" . }}
- name: subscribers
  mountPath: /etc/mesh/subscribers
  readOnly: true
{{- end }}
{{- end }}

{{- define "service.subscribersVolumes" -}}
{{- with include "service.subscribersMap" . }}
- name: subscribers
  configMap:
    name: {{ . }}
{{- end }}
{{- end }}

{{/* `true` if other pods may reach the program. A service in Rust has no other port than that of its API. */}}
{{- define "service.exposesProgram" -}}
{{- if and .Values.sidecar.of .Values.sidecar.expose }}true{{ end }}
{{- end }}

{{/* Without signatures, any pod could post events to an exposed program. */}}
{{- define "service.webhookSecret" -}}
{{- $default := ternary (printf "%s-signing" (replace "_" "-" .Values.sidecar.of)) "" (.Values.sidecar.expose | default false) }}
{{- with .Values.sidecar.existingSecret | default $default }}
- name: MESH_WEBHOOK_SECRET
  valueFrom:
    secretKeyRef:
      name: {{ . }}
      key: {{ $.Values.sidecar.secretKey }}
{{- end }}
{{- end }}

{{/* The program's own variables. One in `extraEnv` replaces one of the same name in `sidecar.env`, and a null removes it. */}}
{{- define "service.programEnv" -}}
{{- $extra := list }}
{{- range .Values.extraEnv }}{{ $extra = append $extra .name }}{{ end }}
{{- range $name, $value := .Values.sidecar.env }}
{{- if and (kindIs "string" $value) (not (has $name $extra)) }}
- name: {{ toJson $name }}
  value: {{ $value | replace "$" "$$" | toJson }}
{{- end }}
{{- end }}
{{- include "service.extraEnv" . }}
{{- end }}

{{/* The common part of the program's containers: `dict "root" $ "migrates" true`. They get no NATS credentials. */}}
{{- define "service.programContainer" -}}
image: {{ include "mesh-common.image" .root | quote }}
{{ include "service.containerSettings" .root }}
resources:
  {{- toYaml .root.Values.resources | nindent 2 }}
{{- $mounts := print "- name: program-tmp\n  mountPath: /tmp" (include "mesh-common.databaseMounts" .) }}
{{ include "service.withExtra" (dict "key" "volumeMounts" "items" $mounts "extra" .root.Values.extraVolumeMounts) }}
{{- end }}

{{/* The root file system is read-only, and interpreters keep caches. */}}
{{- define "service.programVolumes" -}}
{{- if .Values.sidecar.of }}
- name: program-tmp
  emptyDir: {}
{{- end }}
{{- end }}

{{/*
The command that migrates the program's tables, as JSON. Alembic fails on a database that a later build has migrated, which would
keep an older build from starting. So `python -m alembic` and `alembic` run through files/alembic.py, which allows that.
*/}}
{{- define "service.programMigrateCommand" -}}
{{- $script := .Files.Get "files/alembic.py" | replace "$" "$$" -}}
{{- $command := list -}}
{{- range .Values.sidecar.migrate -}}
{{- if or (ne (base .) "alembic") (not (regexMatch "^$|python[0-9.]* -m$|(^| )run$" (join " " $command))) -}}
{{- $command = append $command . -}}
{{- else if eq (last $command | toString) "-m" -}}
{{- $command = concat (initial $command) (list "-c" $script) -}}
{{- else -}}
{{- /* The program `alembic` does not import from the working directory, which may have a folder of that name. */ -}}
{{- $python := ternary (printf "%s/python3" (dir .)) "python3" (hasSuffix "env/bin" (dir .)) -}}
{{- $command = concat $command (list $python "-c" (printf "import sys; sys.path[:] = filter(None, sys.path); exec(%s)" (toRawJson $script))) -}}
{{- end -}}
{{- end -}}
{{- toJson $command -}}
{{- end }}

{{/* Migrates the program's own tables, after the schema `mesh`. */}}
{{- define "service.programMigrate" -}}
{{- if and .Values.sidecar.of .Values.sidecar.migrate }}
{{- $of := dict "root" . "migrates" true }}
- name: migrate-program
  command: {{ include "service.programMigrateCommand" . }}
  {{- include "service.programContainer" $of | nindent 2 }}
  env:
    {{- include "mesh-common.databaseEnv" $of | nindent 4 }}
    {{- include "mesh-common.migrationEnv" . | nindent 4 }}
    {{- include "service.programEnv" . | nindent 4 }}
{{- end }}
{{- end }}

{{/* All variables of the program that serves. */}}
{{- define "service.programServeEnv" -}}
{{- $sidecar := .Values.sidecar -}}
{{- $hosts := ternary (list "[::]" "[::1]") (list "0.0.0.0" "127.0.0.1") (contains ":" .Values.config.address) -}}
- name: MESH_LISTEN
  value: {{ printf "%s:%d" (ternary (first $hosts) (last $hosts) $sidecar.expose) (int $sidecar.port) | quote }}
{{ include "service.buildEnv" . }}
{{ include "mesh-common.databaseEnv" (dict "root" .) }}
{{- include "service.webhookSecret" . }}
{{- include "service.programEnv" . }}
{{- end }}

{{/* The program's container, without its ports and probes. */}}
{{- define "service.programProcess" -}}
- name: program
  {{- print (include "service.programContainer" (dict "root" .)) (include "service.command" .) | nindent 2 }}
  env:
    {{- include "service.programServeEnv" . | nindent 4 }}
{{- end }}

{{- define "service.defaultProgramProbes" -}}
# The sidecar tells whether the program hangs. One that is busy, or whose database is down, passes.
livenessProbe:
  httpGet:
    path: /livez?of=program
    port: {{ int .Values.config.port }}
  initialDelaySeconds: {{ int .Values.startupSeconds }}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- if .Values.sidecar.expose }}
readinessProbe:
  tcpSocket:
    port: program
  periodSeconds: 5
{{- end }}
{{- end }}

{{- define "service.program" -}}
{{- $sidecar := .Values.sidecar -}}
{{ include "service.programProcess" . }}
  {{- if $sidecar.expose }}
  ports:
    - name: program
      containerPort: {{ $sidecar.port }}
  {{- end }}
  {{- include "service.programProbes" (dict "root" . "ours" (include "service.defaultProgramProbes" .)) | nindent 2 }}
  {{- with include "service.preStop" . }}
  # It stops after the sidecar has stopped posting.
  lifecycle:
    preStop:
      sleep:
        seconds: {{ add (int .) 2 }}
  {{- end }}
{{- end }}

{{- define "service.sidecarGuards" -}}
{{- $sidecar := .Values.sidecar | default dict }}
{{- if and $sidecar.of .Values.relay.of }}
{{- fail (printf "%s: sidecar.of and relay.of are both set: the sidecar relays too, so remove relay.of" .Chart.Name) }}
{{- end }}
{{- if and $sidecar.of (eq (int $sidecar.port) (int .Values.config.port)) }}
{{- fail (printf "%s: sidecar.port equals config.port: the program and the sidecar share the pod's ports" .Chart.Name) }}
{{- end }}
{{- range $name, $_ := $sidecar.env }}
{{- if hasPrefix "MESH_" $name }}
{{- fail (printf "%s: sidecar.env sets %s: variables with the prefix MESH_ are set by config, nats and database" $.Chart.Name $name) }}
{{- end }}
{{- end }}
{{- end }}
