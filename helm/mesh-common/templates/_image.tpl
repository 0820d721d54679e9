{{/* The image of the chart. A digest wins over a tag. */}}
{{- define "mesh-common.image" -}}
{{- $image := .Values.image -}}
{{- $global := (.Values.global).imageRegistry -}}
{{- $registry := $image.registry | default $global -}}
{{- $repository := required (printf "%s: image.repository is required, the name of the image without its tag" .Chart.Name) $image.repository -}}
{{- if $registry }}{{ $repository = printf "%s/%s" (trimSuffix "/" $registry) $repository }}{{ end -}}
{{- if $image.digest -}}
{{- if not (regexMatch "^sha256:[0-9a-f]{64}$" $image.digest) }}{{ fail (printf "%s: image.digest must be sha256: and 64 hexadecimal digits" .Chart.Name) }}{{ end -}}
{{- printf "%s@%s" $repository $image.digest -}}
{{- else -}}
{{- printf "%s:%s" $repository (include "mesh-common.tag" .) -}}
{{- end -}}
{{- end }}

{{/* The image's tag. Only our own images follow the chart's version: a newer chart must not ask for a tag that a team never pushed. */}}
{{- define "mesh-common.tag" -}}
{{- $isOurs := regexMatch "(^|/)event-mesh/|meshctl$" (.Values.image.repository | default "") -}}
{{- include "mesh-common.text" .Values.image.tag | default (ternary .Chart.AppVersion "0.1.0" $isOurs) -}}
{{- end }}

{{- define "mesh-common.imagePullSecrets" -}}
{{- $secrets := concat ((.Values.global).imagePullSecrets | default list) .Values.imagePullSecrets | uniq -}}
{{- with $secrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
