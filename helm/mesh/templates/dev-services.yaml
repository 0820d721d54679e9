{{- /*
The services of a trial. A chart's dependencies are fixed, and a project's services are not. So this renders the templates of the
chart `service`, to which files/service is a link, once for each values file.
*/}}
{{- if and .Values.devStack.services (not (include "mesh-common.devStack" .)) }}
{{- fail "mesh: devStack.services needs global.devStack.enabled=true. Outside a trial, install each service with the chart service" }}
{{- end }}
{{- $templates := "" }}
{{- range list "deployment" "jobs" "service" "serviceaccount" "tests" }}
{{- $templates = print $templates "\n---\n" ($.Files.Get (printf "files/service/templates/%s.yaml" .)) }}
{{- end }}
{{- $chart := dict "Name" "service" "IsRoot" false "Version" .Chart.Version "AppVersion" .Chart.AppVersion }}
{{- range $name, $text := .Values.devStack.services }}
{{- $synced := fromYaml $text }}
{{- if not ($synced.provisioning).service }}
{{- fail (printf "mesh: devStack.services.%s is not the text of a values file of `meshctl sync`: pass that file with --set-file" $name) }}
{{- end }}
{{- /* A trial's servers have no users, so it has none of the Secrets that these files name. */}}
{{- $_ := unset ($synced.nats | default dict) "existingSecret" }}
{{- $_ = unset ($synced.database | default dict) "existingSecret" }}
{{- $values := mergeOverwrite ($.Files.Get "files/service/values.yaml" | fromYaml) $synced (deepCopy $.Values.devStack.serviceValues) }}
{{- $_ = set $values "global" $.Values.global }}
{{ tpl $templates (dict "Values" $values "Chart" $chart "Release" $.Release "Capabilities" $.Capabilities "Files" $.Files "Template" $.Template) }}
{{- end }}
