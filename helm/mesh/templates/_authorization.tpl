{{/*
The part of a NATS server's configuration that says who may do what: the permissions of `users.json`, for the public keys of
the values. A user without a key cannot connect.
*/}}
{{- define "mesh.authorization" -}}
{{- $keys := .Values.authorization.publicKeys -}}
{{- $known := list -}}
{{- $users := list -}}
{{- $admitted := list -}}
{{- $all := concat (include "mesh.declaredUsers" . | fromJsonArray) .Values.authorization.users -}}
{{- range .Values.authorization.users -}}
{{- if not (get $keys .name) -}}
{{- fail (printf "%s: authorization.users has %s, which has no key and would be locked out: add it to authorization.publicKeys, as `meshctl nats keys FOLDER` prints them" $.Chart.Name .name) -}}
{{- end -}}
{{- end -}}
{{- range $all -}}
{{- if and (has .name $known) (get $keys .name) -}}
{{- fail (printf "%s: the user %s is there twice: rename it in authorization.users" $.Chart.Name .name) -}}
{{- end -}}
{{- $known = append $known .name -}}
{{- $permissions := include "mesh.inDomain" (dict "root" $ "permissions" .permissions) | fromJson -}}
{{- $entries := list -}}
{{- range get $keys .name | default list -}}
{{- $entries = append $entries (dict "nkey" . "permissions" $permissions) -}}
{{- end -}}
{{- if $entries -}}
{{- $users = concat $users $entries -}}
{{- $admitted = append $admitted (dict "name" .name "permissions" $permissions "entries" $entries) -}}
{{- end -}}
{{- end -}}
{{- range $name, $_ := $keys -}}
{{- if not (has $name $known) -}}
{{- fail (printf "%s: authorization.publicKeys has a key for %s, which is no user: add it to authorization.users, as `meshctl nats permissions --catalogue` prints it" $.Chart.Name $name) -}}
{{- end -}}
{{- end -}}
{{- $config := dict "authorization" (dict "users" $users) -}}
{{- if eq (include "mesh.accountLayout" .) "separate" -}}
{{- $config = dict "accounts" (include "mesh.accounts" $admitted | fromJson) -}}
{{- end -}}
{{- $config | toPrettyJson | replace "\\u003e" ">" -}}
{{- end }}

{{/*
`shared` or `separate`. Streams belong to their account, so an installed release keeps its layout. There is no default, because a
tool that only renders the chart makes an installed release look new.
*/}}
{{- define "mesh.accountLayout" -}}
{{- $layout := .Values.authorization.accounts -}}
{{- if not $layout -}}
{{- $namespace := .Values.authorization.namespace | default .Release.Namespace -}}
{{- $installed := lookup "v1" "ConfigMap" $namespace (print (include "mesh-common.fullname" .) "-users") -}}
{{- with dig "data" "users.conf" "" $installed }}{{ $layout = ternary "separate" "shared" (hasKey (fromJson .) "accounts") }}{{ end -}}
{{- end -}}
{{- required (printf "%s: authorization.accounts is required with authorization.publicKeys: set it to `separate` for a new mesh, or to `shared` if your streams are in the account $G, as they are after an install without this value" .Chart.Name) $layout -}}
{{- end }}

{{/* Permissions with what they need in the JetStream domain of `nats.url`, as `meshctl nats permissions --domain` adds it. */}}
{{- define "mesh.inDomain" -}}
{{- $permissions := deepCopy .permissions -}}
{{- $domain := include "mesh-common.natsUrl" .root | regexFind "[?]domain=[^, ]+" | trimPrefix "?domain=" -}}
{{- if and $domain ($permissions.publish).allow -}}
{{- $allow := $permissions.publish.allow -}}
{{- range $permissions.publish.allow -}}
{{- if or (hasPrefix "$JS.API." .) (hasPrefix "$KV." .) -}}
{{- $allow = append $allow (printf "$JS.%s.API.%s" $domain (trimPrefix "$JS.API." .)) -}}
{{- end -}}
{{- end -}}
{{- $_ := set $permissions.publish "allow" (uniq $allow) -}}
{{- end -}}
{{- toJson $permissions -}}
{{- end }}
