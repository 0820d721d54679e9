{{/*
Names and labels. A full name has 35 characters at most, so that what is appended to it stays a valid name of every kind;
a longer one is cut and gets a hash, so that two long names which begin alike stay apart.
*/}}
{{- define "mesh-common.name" -}}
{{- if .Values.nameOverride }}{{ .Values.nameOverride }}
{{- else if eq .Chart.Name "service" }}{{ .Release.Name }}
{{- else }}{{ .Chart.Name }}
{{- end }}
{{- end }}

{{- define "mesh-common.fullname" -}}
{{- $name := include "mesh-common.name" . -}}
{{- $full := printf "%s-%s" .Release.Name $name -}}
{{- if .Values.fullnameOverride }}{{ $full = .Values.fullnameOverride }}
{{- else if contains $name .Release.Name }}{{ $full = .Release.Name }}
{{- end -}}
{{- include "mesh-common.short" $full -}}
{{- end }}

{{- define "mesh-common.short" -}}
{{- if le (len .) 35 }}{{ . }}
{{- else }}{{ printf "%s-%s" (. | trunc 26 | trimSuffix "-" | trimSuffix ".") (sha256sum . | trunc 8) }}
{{- end }}
{{- end }}

{{/* What never changes in the life of a workload. */}}
{{- define "mesh-common.selectorLabels" -}}
app.kubernetes.io/name: {{ include "mesh-common.name" .root | trunc 63 | trimSuffix "-" }}
app.kubernetes.io/instance: {{ .root.Release.Name }}
app.kubernetes.io/component: {{ .component }}
{{- end }}

{{/* Of an object: `dict "root" $ "component" "serve"`. */}}
{{- define "mesh-common.labels" -}}
{{ include "mesh-common.selectorLabels" . }}
app.kubernetes.io/part-of: event-mesh
app.kubernetes.io/version: {{ include "mesh-common.version" .root | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/* The same with labels of the team's as `more`. Each key stands there once: theirs win, but for those that pods are selected by. */}}
{{- define "mesh-common.labelsWith" -}}
{{- $selecting := include "mesh-common.selectorLabels" . | fromYaml -}}
{{- toYaml (merge $selecting (.more | default dict) (include "mesh-common.labels" . | fromYaml)) }}
{{- end }}

{{/* Of a pod, whoever starts it: what selects pods by a label of the team's must miss none. `dict "root" $ "component" "serve"`. */}}
{{- define "mesh-common.podLabels" -}}
{{- include "mesh-common.labelsWith" (dict "root" .root "component" .component "more" .root.Values.podLabels) }}
{{- end }}

{{/* As a label: a tag may hold what a label may not. */}}
{{- define "mesh-common.version" -}}
{{- regexReplaceAll "[^A-Za-z0-9._-]" (include "mesh-common.tag" .) "_" | trunc 63 | trimAll "-_." }}
{{- end }}

{{- define "mesh-common.serviceAccountName" -}}
{{- if .Values.serviceAccount.create }}{{ .Values.serviceAccount.name | default (include "mesh-common.fullname" .) }}
{{- else }}{{ .Values.serviceAccount.name | default "default" }}
{{- end }}
{{- end }}

{{/* A tag or a hash as text. Helm reads one that has only digits as a number, and would print a long one with an exponent. */}}
{{- define "mesh-common.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else if not (kindIs "invalid" .) }}{{ int64 . }}{{ end }}
{{- end }}
