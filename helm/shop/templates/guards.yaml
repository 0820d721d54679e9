{{- /* What no schema can say, because it takes the values of two charts. */}}
{{- if .Values.mesh.enabled }}
{{- $without := (.Values.mesh.provisioning).without }}
{{- range list "orders" "payments" "inventory" "notifications" }}
{{- if and (index $.Values .).enabled (has . $without) }}
{{- fail (printf "%s: %s.enabled is true and mesh.provisioning.without leaves its consumer out: take %s from that list, which is [] when nothing is left in it" $.Chart.Name . .) }}
{{- end }}
{{- end }}
{{- else if ((.Values.global).devStack).enabled }}
{{- fail (printf "%s: global.devStack.enabled brings its servers with the chart mesh, and mesh.enabled is false: set one of them otherwise" .Chart.Name) }}
{{- end }}
{{- /* A deposit creates money, and a restock creates goods. A trial is open anyway, like its servers. */}}
{{- range $service := list "payments" "inventory" }}
{{- $values := index $.Values $service }}
{{- $variable := printf "%s_API_TOKEN" (upper $service) }}
{{- $isOpen := and $values.enabled (not (($.Values.global).devStack).enabled) }}
{{- range $values.extraEnv }}{{ if eq .name $variable }}{{ $isOpen = false }}{{ end }}{{ end }}
{{- range $values.extraEnvFrom }}{{ if eq (toString (.secretRef).name) (print $service "-env") }}{{ $isOpen = false }}{{ end }}{{ end }}
{{- if $isOpen }}
{{- fail (printf "%s: %s needs a token, or any pod could create money or stock: set %s in %s.extraEnv, or put it into the Secret %s-env and name that in %s.extraEnvFrom" $.Chart.Name $service $variable $service $service $service) }}
{{- end }}
{{- end }}
{{- /* The chart mesh refuses to remove its NATS, but cannot when it is left out. */}}
{{- if and .Release.IsUpgrade (not .Values.mesh.enabled) (not (.Values.global).allowNatsRemoval) }}
{{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (has (get $labels "app.kubernetes.io/component") (list "nats" "dev-nats")) }}
{{- fail (printf "%s: this upgrade would remove NATS servers that hold events, because mesh.enabled is false. To do it anyway, set global.allowNatsRemoval=true" $.Chart.Name) }}
{{- end }}
{{- end }}
{{- end }}
