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

{{/*
The image's tag, or else the start of its digest. Only our own images follow the chart's version. Any default for a team's image would
deploy an old build when the tag is forgotten.
*/}}
{{- define "mesh-common.tag" -}}
{{- $image := .Values.image -}}
{{- $tag := include "mesh-common.text" $image.tag -}}
{{- if regexMatch "(^|/)sagamesh/|meshctl$" ($image.repository | default "") }}{{ $tag = $tag | default .Chart.AppVersion }}{{ end -}}
{{- $tag = $tag | default ($image.digest | default "" | trimPrefix "sha256:" | trunc 12) -}}
{{- if and $image.repository (not $tag) -}}
{{- fail (printf "%s: image.tag or image.digest is required, to say which build of %s to deploy" .Chart.Name $image.repository) -}}
{{- end -}}
{{- $tag -}}
{{- end }}

{{- define "mesh-common.imagePullSecrets" -}}
{{- $secrets := concat ((.Values.global).imagePullSecrets | default list) .Values.imagePullSecrets | uniq -}}
{{- with $secrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
