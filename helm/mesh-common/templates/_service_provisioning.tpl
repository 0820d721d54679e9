{{/* `true` when the release declares the service in NATS. */}}
{{- define "service.provisions" -}}
{{- if and .Values.provisioning.enabled .Values.provisioning.service }}true{{ end }}
{{- end }}

{{- define "service.meshctlImage" -}}
{{- $values := .Values -}}
{{- $image := merge (deepCopy $values.provisioning.image) (dict "repository" "sagamesh/meshctl") -}}
{{- $_ := set $image "registry" ($image.registry | default ($values.global).imageRegistry | default $values.image.registry) -}}
{{- /* `cargo xtask image` gives its images one tag. A team's image has a version of its own. */ -}}
{{- if and (not $image.tag) (hasPrefix "sagamesh/" $values.image.repository) }}{{ $_ := set $image "tag" $values.image.tag }}{{ end -}}
{{- $_ := set $image "tag" (include "mesh-common.text" $image.tag | default .Chart.AppVersion) -}}
{{ include "mesh-common.image" (dict "Chart" .Chart "Values" (dict "image" $image)) }}
{{- end }}

{{/* A container of `meshctl`: `dict "root" $ "name" "wait" "args" (list ..)`. */}}
{{- define "service.meshctl" -}}
{{- $values := .root.Values -}}
- name: {{ .name }}
  args: {{ toJson .args }}
  image: {{ include "service.meshctlImage" .root | quote }}
  imagePullPolicy: {{ $values.image.pullPolicy }}
  terminationMessagePolicy: FallbackToLogsOnError
  {{- with $values.securityContext }}
  securityContext:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  resources:
    {{- toYaml $values.migrations.resources | nindent 4 }}
{{- end }}

{{/* They come first, because the migrations may need one, such as a proxy for the database. */}}
{{- define "service.extraInitContainers" -}}
{{- with .Values.extraInitContainers }}{{ toYaml . }}{{ end }}
{{- end }}

{{/*
The init containers of a pod. In a trial the servers start together with it, and it waits for them instead of failing. Elsewhere a pod
must be able to start while NATS is down.
*/}}
{{- define "service.initContainers" -}}
{{- $containers := "" -}}
{{- if and (include "mesh-common.devStack" .) (not (include "mesh-common.natsSecret" .)) -}}
{{- $args := list "pod" "wait" -}}
{{- if and .Values.database.enabled (not .Values.database.existingSecret) -}}
{{- $args = concat $args (list "--database" (printf "%s:5432" (include "mesh-common.devName" (dict "root" . "what" "postgres")))) -}}
{{- end -}}
{{- if and (include "service.provisions" .) .Values.provisioning.consumer -}}
{{- $args = concat $args (list "--consumer" .Values.provisioning.service) -}}
{{- end -}}
{{- $containers = print (include "service.meshctl" (dict "root" . "name" "wait" "args" $args)) "\n  env:" (include "mesh-common.natsEnv" . | nindent 4) -}}
{{- with include "mesh-common.natsMounts" . | trim }}{{ $containers = print $containers "\n  volumeMounts:" (nindent 4 .) }}{{ end -}}
{{- end -}}
{{- $containers = print (include "service.extraInitContainers" .) (ternary "" "\n" (empty $containers)) $containers (include "service.installCheck" .) (include "service.migrations" .) -}}
{{- include "service.withExtra" (dict "key" "initContainers" "items" $containers) }}
{{- end }}

{{/*
Below a parent chart, the first install has no hooks, because the stream, the Secrets or the registry's credentials may come with the
same release. So each pod of that revision checks the declarations first, and a refused build does not serve. Only this container
gets the deploy user's key.
*/}}
{{- define "service.checksOnInstall" -}}
{{- if and (include "service.provisions" .) .Release.IsInstall (not .Chart.IsRoot) }}true{{ end }}
{{- end }}

{{- define "service.installCheck" -}}
{{- if include "service.checksOnInstall" . }}
{{- $check := dict "root" . "verb" "plan" "files" (include "service.project" . | fromJson) "ifReachable" true }}
{{ include "service.streams" $check | replace "- name: nats-credentials" "- name: deploy-credentials" }}
{{- end }}
{{- end }}

{{- define "service.installCheckVolumes" -}}
{{- $volumes := list }}
{{- if include "service.checksOnInstall" . }}
{{- $check := dict "root" . "files" (include "service.project" . | fromJson) "inputs" (print (include "mesh-common.fullname" .) "-apply") }}
{{- range include "service.streamsVolumes" $check | fromYamlArray }}
{{- /* The pod has the volumes of the certificates already. */}}
{{- if eq .name "declaration" }}{{ $volumes = append $volumes . }}{{ end }}
{{- if eq .name "nats-credentials" }}{{ $volumes = append $volumes (set . "name" "deploy-credentials") }}{{ end }}
{{- end }}
{{- end }}
{{- toYaml $volumes }}
{{- end }}

{{/*
`true` if a hook starts a new build before its declarations are applied. A hook runs before the release's own objects exist or change,
so there is none where it might need them: for the extra variables and volumes, and for anything under Argo CD, which renders each
sync as an install and runs the hooks on the first one too.
*/}}
{{- define "service.startsFirst" -}}
{{- $values := .Values -}}
{{- $bringsObjects := or (not .Chart.IsRoot) .isOwnChart $values.extraObjects -}}
{{- $extras := or $values.extraEnvFrom $values.extraVolumes (regexMatch "KeyRef|envFrom" (toJson (list $values.extraEnv $values.extraInitContainers))) -}}
{{- $mayNeedThem := or .Release.IsInstall $extras -}}
{{- if and (include "service.provisions" .) (not (and $bringsObjects $mayNeedThem)) (not (include "service.upgradeAddsAccount" .)) }}true{{ end }}
{{- end }}

{{/* `true` if this upgrade creates the pods' ServiceAccount. Every namespace has the account `default`, unless `lookup` sees no cluster. */}}
{{- define "service.upgradeAddsAccount" -}}
{{- if and .Release.IsUpgrade .Values.serviceAccount.create (lookup "v1" "ServiceAccount" .Release.Namespace "default") }}
{{- if not (lookup "v1" "ServiceAccount" .Release.Namespace (include "mesh-common.serviceAccountName" .)) }}true{{ end }}
{{- end }}
{{- end }}

{{/*
The new build is started under the pods' ServiceAccount, which on a first sync of Argo CD would not exist before the hooks. So there the
account, that Job and the one that applies the declarations are the first three waves of the sync itself. Helm ignores these annotations.
*/}}
{{- define "service.startsInWaves" -}}
{{- if and .Values.serviceAccount.create (include "service.startsFirst" .) }}true{{ end }}
{{- end }}

{{- define "service.waveAnnotations" -}}
argocd.argoproj.io/hook: Sync
argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
argocd.argoproj.io/sync-wave: {{ quote . }}
{{- end }}

{{/* Places the hooks around the migration's, whose weight the values may set. */}}
{{- define "service.migrationWeight" -}}
{{ get (.Values.migrations.hookAnnotations | default dict) "helm.sh/hook-weight" | int }}
{{- end }}

{{/* The service as a project that `meshctl streams apply` reads: texts by path, as JSON. */}}
{{- define "service.project" -}}
{{- $provisioning := .Values.provisioning -}}
{{- $name := $provisioning.service -}}
{{- $files := dict "mesh.toml" (printf "[project]\nname = %q\n" $name) -}}
{{- with $provisioning.consumer }}{{ $_ := set $files (printf "nats/consumers/%s.json" $name) (toJson .) }}{{ end -}}
{{- range $bucket, $config := $provisioning.buckets }}{{ $_ := set $files (printf "nats/buckets/%s.json" $bucket) (toJson $config) }}{{ end -}}
{{- $bundle := $provisioning.bundle | default "{}" | mustFromJson -}}
{{- $contracts := deepCopy ($provisioning.contracts | default dict) -}}
{{- /* `--reuse-values` merges maps, so it keeps a need that `sync` has removed. It replaces the bundle, which is a string. */ -}}
{{- range $event, $path := ($contracts.catalogue).needs -}}
{{- if and $provisioning.bundle (not (hasKey $bundle $path)) }}{{ $_ := unset $contracts.catalogue.needs $event }}{{ end -}}
{{- end -}}
{{- range $part, $content := $contracts -}}
{{- $_ := set $bundle (printf "%s.json" (ternary (printf "catalogue/%s" $name) $part (eq $part "catalogue"))) (toJson $content) -}}
{{- end -}}
{{- with $bundle }}{{ $_ := set $files "bundle.json" (toRawJson .) }}{{ end -}}
{{- toJson $files -}}
{{- end }}
