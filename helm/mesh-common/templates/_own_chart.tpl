{{/*
The named templates for a team's own chart, which docs/install/own-chart.md explains. Each takes that chart's root, and renders a part of
the chart `service` with the values below `mesh`.
*/}}

{{/* The sidecar, as an item of `containers`. */}}
{{- define "sagamesh.sidecar" -}}
{{ include "mesh-common.asService" (dict "root" . "template" "service.serve") }}
{{- end }}

{{/* Items of `initContainers`, which migrate. */}}
{{- define "sagamesh.initContainers" -}}
{{ (include "mesh-common.asService" (dict "root" . "template" "service.initContainers") | fromYaml).initContainers | default list | include "mesh-common.items" }}
{{- end }}

{{/* Items of the program's `env`. */}}
{{- define "sagamesh.env" -}}
{{ include "mesh-common.asService" (dict "root" . "template" "service.programServeEnv") }}
{{- end }}

{{/* Items of the program's `volumeMounts`: the certificates of `mesh.database.tls`. */}}
{{- define "sagamesh.volumeMounts" -}}
{{ include "mesh-common.asService" (dict "root" . "template" "mesh-common.programMounts") | trim }}
{{- end }}

{{/* Items of `volumes`. A pod without `fsGroup` gives a Secret's files to root, and only the containers that mount one can read it. */}}
{{- define "sagamesh.volumes" -}}
{{- $volumes := (include "mesh-common.asService" (dict "root" . "template" "service.podVolumes") | fromYaml).volumes }}
{{- range $volumes }}
{{- /* libpq refuses a client's key that everybody may read. */}}
{{- if regexMatch "^(nats-(credentials|ca|client)|deploy-credentials|database-ca)$" .name }}{{ $_ := set .secret "defaultMode" 0444 }}{{ end }}
{{- end }}
{{- include "mesh-common.items" $volumes }}
{{- end }}

{{/* Whole objects: the Jobs that check and apply the service's declarations, and what they need. */}}
{{- define "sagamesh.jobs" -}}
{{ include "mesh-common.asService" (dict "root" . "template" "service.jobs") }}
{{- end }}

{{- define "mesh-common.programMounts" -}}
{{ include "mesh-common.databaseMounts" (dict "root" .) }}
{{- end }}

{{/* A list as items, to which the team can add its own. */}}
{{- define "mesh-common.items" -}}
{{- with . }}{{ toYaml . }}{{ end }}
{{- end }}

{{/* What differs from the chart `service`. The team's program serves its own API, and its pod stops without a delay. */}}
{{- define "mesh-common.ownChartDefaults" -}}
serviceAccount: { create: false }
sidecar: { expose: true }
preStopSleepSeconds: 0
{{- end }}

{{/* Renders a template of the chart `service` for a team's chart: `dict "root" $ "template" NAME`. */}}
{{- define "mesh-common.asService" -}}
{{- $root := .root }}
{{- $library := required "mesh-common has to be a dependency of this chart, without an alias" (index $root.Subcharts "mesh-common") }}
{{- $own := deepCopy ($root.Values.mesh | default dict) }}
{{- $synced := fromYaml ($own.synced | default "") }}
{{- if not ($synced.provisioning).service }}
{{- fail (printf "%s: mesh.synced is not the text of a values file of `meshctl sync`: pass that file with --set-file" $root.Chart.Name) }}
{{- end }}
{{- $values := $library.Files.Get "files/service-values.yaml" | fromYaml }}
{{- range $key, $_ := omit $own "synced" "imageRegistry" }}
{{- if not (hasKey $values $key) }}{{ fail (printf "%s: mesh.%s is no value of the chart service" $root.Chart.Name $key) }}{{ end }}
{{- end }}
{{- $registry := dict "registry" ($own.imageRegistry | default "") }}
{{- $ofChart := dict "global" ($root.Values.global | default dict) "sidecar" (dict "image" $registry) "provisioning" (dict "image" $registry) }}
{{- if kindIs "map" $root.Values.image }}{{ $_ := set $ofChart "image" $root.Values.image }}{{ end }}
{{- with $root.Values.imagePullSecrets }}{{ $_ := set $ofChart "imagePullSecrets" . }}{{ end }}
{{- $values = mergeOverwrite $values (include "mesh-common.ownChartDefaults" . | fromYaml) $synced (deepCopy $ofChart) $own }}
{{- $chart := dict "Name" $root.Chart.Name "IsRoot" $root.Chart.IsRoot "Version" $root.Chart.Version "AppVersion" $library.Chart.AppVersion }}
{{- /* With the release's own name in their labels, the team's Service would select the pods of our Jobs. */}}
{{- $release := merge (dict "Name" (print $root.Release.Name "-mesh")) (deepCopy $root.Release) }}
{{- $service := dict "Values" $values "Chart" $chart "Release" $release "Capabilities" $root.Capabilities "Files" $library.Files "isOwnChart" true }}
{{- include "service.guards" $service }}
{{- include .template $service }}
{{- end }}
