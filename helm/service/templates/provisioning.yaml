{{- if include "service.provisions" . }}
{{- /*
Creates the service's consumer and buckets, as a user of its own: the service's pods never get the right to. As a hook it runs before
the pods, and a refusal fails the release with nothing changed. Below a parent chart it is a plain Job, because the stream may come
with the same release.
*/}}
{{- $of := dict "root" . "component" "provisioning" }}
{{- $service := .Values.provisioning.service }}
{{- $files := include "service.project" . | fromJson }}
{{- $secret := .Values.provisioning.existingSecret }}
{{- if and (not $secret) (include "mesh-common.natsSecret" .) }}{{ $secret = printf "%s-deploy-nats" (replace "_" "-" $service) }}{{ end }}
{{- /* The library's templates read `nats` at the top of the values, so they get a root with the deploy user's Secret there. */}}
{{- $own := dict "Chart" .Chart "Release" .Release "Values" (dict "global" .Values.global "nats" (merge (dict "existingSecret" $secret) .Values.nats)) }}
{{- $deadline := int .Values.provisioning.deadlineSeconds }}
{{- $args := list "streams" "apply" "--project" "/etc/mesh/project" "--for-service" $service "--wait" (toString (sub $deadline 30)) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- if .Chart.IsRoot }}
  name: {{ include "mesh-common.fullname" . }}-apply
  annotations:
    {{- include "mesh-common.jobHookAnnotations" "pre-install,pre-upgrade,pre-rollback" | nindent 4 }}
  {{- else }}
  name: {{ include "mesh-common.fullname" . }}-apply-{{ print .Release.Revision .Chart.Version (toJson .Values) | sha256sum | trunc 8 }}
  {{- end }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: {{ $deadline }}
  {{- if .Chart.IsRoot }}
  ttlSecondsAfterFinished: 3600
  {{- end }}
  {{- include "mesh-common.failAtOnce" . | nindent 2 }}
  template:
    metadata:
      labels:
        {{- include "mesh-common.podLabels" $of | nindent 8 }}
      annotations:
        {{- toYaml (merge (include "mesh-common.fileAnnotations" $files | fromYaml) (.Values.podAnnotations | default dict)) | nindent 8 }}
    spec:
      {{- include "mesh-common.pod" $of | nindent 6 }}
      restartPolicy: Never
      containers:
        {{- include "service.meshctl" (dict "root" . "name" "streams" "args" $args) | nindent 8 }}
          env:
            {{- include "mesh-common.natsEnv" $own | nindent 12 }}
            # The deploy user may store declarations under this name only.
            - name: MESH_OWNER
              value: {{ printf "helm/%s/service/%s" .Release.Namespace $service | quote }}
          volumeMounts:
            - name: declaration
              mountPath: /etc/mesh/project
              readOnly: true
            {{- include "mesh-common.natsMounts" $own | nindent 12 }}
      volumes:
        {{- include "mesh-common.fileVolume" $files | nindent 8 }}
        {{- include "mesh-common.natsVolumes" $own | nindent 8 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mesh-common.fullname" . }}-provisioning
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  {{- if .Chart.IsRoot }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  podSelector:
    matchLabels:
      {{- include "mesh-common.selectorLabels" $of | nindent 6 }}
  policyTypes:
    - Egress
  egress:
    {{- include "mesh-common.dnsEgress" .Values.networkPolicy.dns | nindent 4 }}
    {{- include "mesh-common.egress" .Values.networkPolicy.nats | nindent 4 }}
{{- end }}
{{- end }}
