{{/* Pages somebody when customers or facts are affected; the rest can wait for the morning. */}}
{{- define "service.alertLabels" -}}
{{- $urgent := list "MeshServiceAbsent" "MeshOutboxStalled" "MeshRelayFailing" "MeshConsumerStalled" "MeshCheckFails" "MeshRolloutStalled" "MeshStreamLostFacts" "MeshDatabaseRolledBack" -}}
{{- $severity := ternary "critical" "warning" (has .alert $urgent) -}}
{{- toYaml (merge dict (.more | default dict) (dict "severity" $severity "service" .name "namespace" .namespace)) }}
{{- end }}
