{{/* The Jobs of a service, and the objects that they need. */}}
{{- define "service.jobs" -}}
{{- range list "migrateHook" "provisioning" "startHook" "subscribersHook" }}
---
{{ include (print "service." .) $ }}
{{- end }}
{{- end }}

{{- define "service.migrateHook" -}}
{{- if and .Values.database.enabled (eq .Values.migrations.mode "hook") }}
{{- /*
Runs before anything of the release exists or changes, so it uses only the Secrets and the ServiceAccount that the user
made. A failed Job stays, with its log, until the next attempt.
*/}}
{{- $of := dict "root" . "component" "migrate" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "mesh-common.fullname" . }}-migrate
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- $ours := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation" }}
    {{- toYaml (merge dict (.Values.migrations.hookAnnotations | default dict) $ours) | nindent 4 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: {{ .Values.migrations.hookDeadlineSeconds }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      {{- with include "mesh-common.jobPodAnnotations" . | fromJson }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      {{- if not .Values.serviceAccount.create }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      {{- end }}
      restartPolicy: Never
      {{- $ofProgram := include "service.programMigrate" . | trim }}
      {{- $first := include "service.extraInitContainers" . }}
      {{- if $ofProgram }}{{ $first = print $first "\n" (include "service.migrate" .) }}{{ end }}
      {{- include "service.withExtra" (dict "key" "initContainers" "items" $first) | nindent 6 }}
      containers:
        {{- $ofProgram | default (include "service.migrate" .) | nindent 8 }}
      {{- $ours := print (include "mesh-common.databaseVolumes" (dict "root" . "migrates" true)) (include "service.programVolumes" .) }}
      {{- $volumes := dict "key" "volumes" "items" $ours "extra" .Values.extraVolumes }}
      {{- include "service.withExtra" $volumes | nindent 6 }}
{{- end }}
{{- end }}

{{- define "service.provisioning" -}}
{{- if include "service.provisions" . }}
{{- /*
Checks and applies the service's declarations, as a user of its own: the service itself never gets the right to. Hooks run before the
pods change, so a refusal fails the release with nothing changed.

Below a parent chart, the first install has no hooks: see `service.checksOnInstall`.
*/}}
{{- $name := include "mesh-common.fullname" . }}
{{- $events := ternary "pre-install,pre-upgrade" "pre-upgrade" .Chart.IsRoot }}
{{- $migrationWeight := include "service.migrationWeight" . | int }}
{{- $files := include "service.project" . | fromJson }}
{{- $hook := dict "root" . "files" $files "inputs" (print $name "-provisioning") "deadline" (int .Values.provisioning.deadlineSeconds) }}
{{- /* An upgrade that includes the mesh may be what repairs NATS, and Argo CD runs these hooks on a first install too. */}}
{{- $upgrade := merge (dict "events" $events "ifReachable" (include "mesh-common.releaseHasMesh" .)) $hook }}
{{ include "service.jobInputs" (merge (dict "events" (print $events ",pre-rollback") "weight" (sub $migrationWeight 2)) $hook) }}

{{- /* `apply` checks too, so a separate check is needed only if a migration or another service's `apply` could precede it. */}}
{{- if or (eq .Values.migrations.mode "hook") (not .Chart.IsRoot) (include "service.startsFirst" .) }}
{{ include "service.job" (merge (dict "name" (print $name "-check") "verb" "plan" "weight" (sub $migrationWeight 1)) $upgrade) }}
{{- end }}
{{- $wave := ternary "" "-1" (empty (include "service.startsInWaves" .)) }}
{{ include "service.job" (merge (dict "name" (print $name "-apply") "verb" "apply" "weight" (add $migrationWeight 2) "wave" $wave) $upgrade) }}

{{- /*
Each revision also has a plain Job, which Helm does not wait for, and which the next revision removes. It waits a day for NATS, and
applies what no hook could. A Job cannot be changed, so its name has a hash of its content.
*/}}
{{- $plain := dict "root" . "files" $files "inputs" (print $name "-apply") "deadline" 86400 "verb" "apply" }}
{{- $hash := print (include "mesh-common.attempt" .) (toJson $files) (include "service.job" $plain) | sha256sum | trunc 8 }}
{{- $_ := set $plain "name" (print $name "-apply-" $hash) }}
{{ include "service.jobInputs" $plain }}
{{ include "service.job" $plain }}

{{- /*
A rollback is checked too, because Helm keeps a refused upgrade as a revision. Its hook passes while NATS is down. It does not share the
name of an upgrade's hook, so that `--atomic` leaves the log of the refusal.
*/}}
{{- $rollback := ternary (print $name "-rollback") $plain.name (empty (include "mesh-common.rollbackDeletesJob" .)) }}
{{ include "service.job" (merge (dict "name" $rollback "verb" "apply" "events" "pre-rollback" "weight" $migrationWeight "ifReachable" true) $hook) }}
{{- end }}
{{- end }}

{{- define "service.startHook" -}}
{{- if include "service.startsFirst" . }}
{{- /*
Migrates and starts a new build once, before its declarations are applied: from then on, the keys of a new subscriber wait for that
build. The process consumes nothing, and no Service selects its pod.
*/}}
{{- $of := dict "root" . "component" "start" }}
{{- $name := print (include "mesh-common.fullname" .) "-start" }}
{{- $weight := include "service.migrationWeight" . | int }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- include "mesh-common.jobHookAnnotations" "pre-upgrade" | nindent 4 }}
    helm.sh/hook-weight: {{ add $weight 1 | quote }}
    {{- if include "service.startsInWaves" . }}
    {{- include "service.waveAnnotations" "-2" | nindent 4 }}
    {{- end }}
spec:
  # As long as a rollout may take. Helm usually gives up first, and the pod then still shows why it waits.
  activeDeadlineSeconds: {{ .Values.progressDeadlineSeconds }}
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  {{- include "mesh-common.failAtOnce" . | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      {{- with include "mesh-common.jobPodAnnotations" . | fromJson }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
      restartPolicy: Never
      {{- $first := print (include "service.extraInitContainers" .) (include "service.migrations" .) }}
      {{- if .Values.sidecar.of }}
      {{- /* With this policy, the program runs beside the next container, and is stopped when that has ended. */}}
      {{- $first = print $first "\n" (include "service.programProcess" .) "\n  restartPolicy: Always" }}
      {{- end }}
      {{- include "service.withExtra" (dict "key" "initContainers" "items" $first) | nindent 6 }}
      containers:
        - name: start
          args: ["describe"]
          {{- include "service.container" . | nindent 10 }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: SAGAMESH_TRY_START
              value: {{ int .Values.startupSeconds | quote }}
            {{- include "service.serveEnv" . | nindent 12 }}
          resources:
            {{- include "service.serveResources" . | nindent 12 }}
          {{- include "service.mounts" . | nindent 10 }}
      {{- include "service.volumes" . | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: {{ quote $weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Ingress
    - Egress
  egress:
    {{- include "service.egress" . | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "service.subscribersHook" -}}
{{- with include "service.subscribersMap" . }}
{{- /*
A pod must get the declarations of its own build, also when it is replaced during a stalled rollout. So the content names this ConfigMap,
and it is a hook, which the next revision does not delete.
*/}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ . }}
  labels:
    {{- include "mesh-common.labels" (dict "root" $ "component" "subscribers") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    # After the check, so that a refused upgrade does not touch it, and before the build is started.
    helm.sh/hook-weight: {{ include "service.migrationWeight" $ | quote }}
    helm.sh/hook-delete-policy: before-hook-creation
    argocd.argoproj.io/sync-options: ServerSideApply=true
data:
  subscribers.toml: {{ quote $.Values.sidecar.subscribers }}
{{- end }}
{{- end }}

{{- /* A pooler stands before the server, and some have to reach that itself. */}}
{{- define "service.directEgress" -}}
{{- if or .Values.database.migration.existingSecret .Values.database.relay.existingSecret }}
{{- include "mesh-common.egress" .Values.networkPolicy.directDatabase }}
{{- end }}
{{- end }}
{{- /* The ways out of a service's pod. */}}
{{- define "service.egress" -}}
{{ include "mesh-common.dnsEgress" .Values.networkPolicy.dns }}
{{- include "mesh-common.egress" .Values.networkPolicy.nats | nindent 0 }}
{{- if .Values.database.enabled }}
{{- include "mesh-common.egress" .Values.networkPolicy.database | nindent 0 }}
{{- include "service.directEgress" . | nindent 0 }}
{{- end }}
{{- if .Values.config.otlpEndpoint }}
{{- include "mesh-common.egress" .Values.networkPolicy.otlp | nindent 0 }}
{{- end }}
{{- with .Values.networkPolicy.extraEgress }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}
