{{/*
A Job of `meshctl streams`. It takes a dict with:

  root, name, verb  the chart, the Job's name, and `plan` or `apply`
  files, inputs     the files of `service.project`, and the name of their ConfigMap
  deadline          in seconds
  ifReachable       whether it passes while NATS is down
  events, weight    if it is a hook
  wave              if Argo CD runs it after the ServiceAccount: see `service.waveAnnotations`
*/}}
{{- define "service.job" -}}
{{- $of := dict "root" .root "component" "provisioning" -}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .name }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  annotations:
    {{- if .events }}
    {{- include "mesh-common.jobHookAnnotations" .events | nindent 4 }}
    helm.sh/hook-weight: {{ int .weight | quote }}
    {{- with .wave }}
    {{- include "service.waveAnnotations" . | nindent 4 }}
    {{- end }}
    {{- else }}
    {{- include "mesh-common.everySync" . | nindent 4 }}
    {{- end }}
spec:
  activeDeadlineSeconds: {{ .deadline }}
  {{- if .events }}
  backoffLimit: 1
  ttlSecondsAfterFinished: 3600
  {{- else }}
  # An eviction during the long wait counts as a failure.
  backoffLimit: 8
  {{- include "mesh-common.expiresAfterADay" . | nindent 2 }}
  {{- end }}
  {{- include "mesh-common.failAtOnce" . | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      {{- with include "mesh-common.jobPodAnnotations" .root | fromJson }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- include "service.streams" . | nindent 8 }}
      volumes:
        {{- include "service.streamsVolumes" . | nindent 8 }}
{{- end }}

{{/* The library's templates read `nats` at the top of the values. These values, as JSON, have the deploy user's Secret there. */}}
{{- define "service.deployValues" -}}
{{- $secret := .Values.provisioning.existingSecret }}
{{- if and (not $secret) (include "mesh-common.natsSecret" .) }}
{{- $secret = printf "%s-deploy-nats" (replace "_" "-" .Values.provisioning.service) }}
{{- end }}
{{- dict "global" .Values.global "nats" (merge (dict "existingSecret" $secret) .Values.nats) | toJson }}
{{- end }}

{{/* The container of such a Job, from the same dict. */}}
{{- define "service.streams" -}}
{{- $service := .root.Values.provisioning.service }}
{{- $own := dict "Chart" .root.Chart "Release" .root.Release "Values" (include "service.deployValues" .root | fromJson) }}
{{- $args := list "streams" .verb "--project" "/etc/mesh/project" "--for-service" $service }}
{{- if hasKey .files "bundle.json" }}{{ $args = concat $args (list "--contracts" "/etc/mesh/project/bundle.json") }}{{ end }}
{{- /* It gives up before the deadline, at which Kubernetes would delete the pod and its log. */}}
{{- $wait := ternary (list "--wait" (toString (sub .deadline 30))) (list "--wait" "10" "--if-reachable") (empty .ifReachable) -}}
{{ include "service.meshctl" (dict "root" .root "name" "streams" "args" (concat $args $wait)) }}
  env:
    {{- include "mesh-common.natsEnv" $own | nindent 4 }}
    # The deploy user may store declarations under this name only.
    - name: MESH_OWNER
      value: {{ printf "helm/%s/service/%s" .root.Release.Namespace $service | quote }}
    {{- with include "mesh-common.text" .root.Values.provisioning.override }}
    - name: MESH_OVERRIDE
      value: {{ quote . }}
    {{- end }}
  volumeMounts:
    - name: declaration
      mountPath: /etc/mesh/project
      readOnly: true
    {{- include "mesh-common.natsMounts" $own | nindent 4 }}
{{- end }}

{{- define "service.streamsVolumes" -}}
- name: declaration
  configMap:
    name: {{ .inputs }}
    items:
      {{- range keys .files | sortAlpha }}
      - key: {{ replace "/" "." . }}
        path: {{ . }}
      {{- end }}
{{- include "mesh-common.natsVolumes" (dict "Chart" .root.Chart "Release" .root.Release "Values" (include "service.deployValues" .root | fromJson)) }}
{{- end }}

{{/*
The ConfigMap and the NetworkPolicy that such Jobs need, from the same dict. Hooks run before the release's objects exist or change, so
theirs are hooks too. Helm deletes those when all hooks of the event have succeeded.
*/}}
{{- define "service.jobInputs" -}}
{{- $policy := .root.Values.networkPolicy -}}
---
apiVersion: v1
kind: ConfigMap
{{ include "service.jobInputMetadata" . }}
data:
  {{- range $path, $text := .files }}
  {{ replace "/" "." $path }}: {{ quote $text }}
  {{- end }}
{{- if $policy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "service.jobInputMetadata" . }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" (dict "root" .root "component" "provisioning") | nindent 6 }}
  policyTypes:
    - Egress
  egress:
    {{- include "mesh-common.dnsEgress" $policy.dns | nindent 4 }}
    {{- include "mesh-common.egress" $policy.nats | nindent 4 }}
{{- end }}
{{- end }}

{{- define "service.jobInputMetadata" -}}
metadata:
  name: {{ .inputs }}
  labels:
    {{- include "mesh-common.labels" (dict "root" .root "component" "provisioning") | nindent 4 }}
  annotations:
    # A client-side apply copies the object into an annotation, which holds only 256 KiB.
    argocd.argoproj.io/sync-options: ServerSideApply=true
    {{- if .events }}
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: {{ int .weight | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- end }}
{{- end }}
