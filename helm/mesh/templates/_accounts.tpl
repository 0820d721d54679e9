{{/*
The `accounts` section for a list of users, each with `name`, `permissions` and its `entries` for the server. It is what
`meshctl secrets` prints; crates/project/src/accounts.rs gives the reasons.
*/}}
{{- define "mesh.accounts" -}}
{{- $accounts := dict -}}
{{- $exports := list -}}
{{- $tools := list -}}
{{- range . -}}
{{- $name := .name -}}
{{- $publish := (.permissions.publish).allow | default list -}}
{{- $subscribe := (.permissions.subscribe).allow | default list -}}
{{- if has (printf "mesh.ctl.%s.>" $name) $subscribe -}}
{{- $imports := list -}}
{{- range $kind, $subjects := dict "service" (prepend $publish "$JS.API.INFO") "stream" $subscribe -}}
{{- range uniq $subjects -}}
{{- if not (or (and (has . $publish) (has . $subscribe)) (hasPrefix (printf "_INBOX_%s." $name) .)) -}}
{{- $export := dict $kind . "accounts" (list $name) -}}
{{- if and (eq $kind "service") (contains ".CONSUMER.MSG.NEXT." .) -}}
{{- $export = merge $export (dict "response_type" "stream" "response_threshold" "40s") -}}
{{- end -}}
{{- $exports = append $exports $export -}}
{{- $imports = append $imports (dict $kind (dict "account" "MESH" "subject" .)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $_ := set $accounts $name (dict "imports" $imports "users" .entries) -}}
{{- else -}}
{{- range .entries }}{{ $tools = append $tools . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- set $accounts "MESH" (dict "jetstream" "enabled" "exports" $exports "users" $tools) | toJson -}}
{{- end }}
