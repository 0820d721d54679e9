{{/* What the schema cannot say, because it takes two values. Also for those who skip the schema. */}}
{{- define "service.guards" -}}
{{- $values := .Values -}}
{{- $chart := .Chart.Name -}}
{{- if and (ne $values.autoscaling.mode "none") (not (kindIs "invalid" $values.replicaCount)) }}
{{- fail (printf "%s: replicaCount and autoscaling.mode=%s are both set: the autoscaler owns the number of pods, set autoscaling.minReplicas" $chart $values.autoscaling.mode) }}
{{- end }}
{{- if gt (int $values.autoscaling.minReplicas) (int $values.autoscaling.maxReplicas) }}
{{- fail (printf "%s: autoscaling.minReplicas is above autoscaling.maxReplicas" $chart) }}
{{- end }}
{{- if and (eq $values.autoscaling.mode "keda") (not $values.autoscaling.keda.monitoringEndpoint) }}
{{- fail (printf "%s: autoscaling.mode=keda needs autoscaling.keda.monitoringEndpoint, for instance nats-headless.nats.svc:8222" $chart) }}
{{- end }}
{{- if lt (int $values.autoscaling.minReplicas) 1 }}
{{- fail (printf "%s: autoscaling.minReplicas is below 1: timers, parked retries and the outbox need a pod even when no event arrives" $chart) }}
{{- end }}
{{- if and .Chart.IsRoot (include "mesh-common.devStack" .) }}
{{- fail (printf "%s: global.devStack.enabled brings its servers with the chart mesh, and this release has none: install the chart shop for a trial, or set nats.url and database.existingSecret" $chart) }}
{{- end }}
{{- if and (eq $values.migrations.mode "hook") (include "mesh-common.devStack" .) }}
{{- fail (printf "%s: migrations.mode=hook runs before the database of global.devStack exists and would wait for ever: use initContainer" $chart) }}
{{- end }}
{{- if and (eq $values.relay.mode "deployment") (not $values.database.enabled) }}
{{- fail (printf "%s: relay.mode=deployment needs a database: a service without one publishes nothing" $chart) }}
{{- end }}
{{- $most := $values.config.databaseConnectionsMax | default 16 | int }}
{{- if and $values.database.enabled $values.config.concurrency (gt (int $values.config.concurrency) (sub $most 2 | int)) }}
{{- fail (printf "%s: config.concurrency must leave two of config.databaseConnectionsMax (%d) for requests" $chart $most) }}
{{- end }}
{{- if regexMatch "^(127[.]|::1$)" $values.config.address }}
{{- fail (printf "%s: config.address is %s, where only the pod itself finds it: no probe would ever pass" $chart $values.config.address) }}
{{- end }}
{{- include "service.sidecarGuards" . }}
{{- range $values.extraEnv }}
{{- if hasPrefix "MESH_" .name }}
{{- fail (printf "%s: extraEnv sets %s: variables with the prefix MESH_ are set by config, nats and database" $chart .name) }}
{{- end }}
{{- end }}
{{- end }}
