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
{{- /* The chart mesh refuses to remove its NATS, but cannot when it is left out. */}}
{{- if and .Release.IsUpgrade (not .Values.mesh.enabled) (not (.Values.global).allowNatsRemoval) }}
{{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (has (get $labels "app.kubernetes.io/component") (list "nats" "dev-nats")) }}
{{- fail (printf "%s: this upgrade would remove NATS servers that hold events, because mesh.enabled is false. To do it anyway, set global.allowNatsRemoval=true" $.Chart.Name) }}
{{- end }}
{{- end }}
{{- end }}
