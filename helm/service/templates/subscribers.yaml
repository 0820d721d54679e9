{{- with include "service.subscribersMap" . }}
{{- /*
A pod must get the declarations of its own build, also when it is replaced during a stalled rollout. So the content names this ConfigMap,
and it is a hook, which the next revision does not delete.
*/}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ . }}
  labels:
    {{- include "mesh-common.labels" (dict "root" $ "component" "subscribers") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    # After the check, so that a refused upgrade does not touch it, and before the build is started.
    helm.sh/hook-weight: {{ include "service.migrationWeight" $ | quote }}
    helm.sh/hook-delete-policy: before-hook-creation
    argocd.argoproj.io/sync-options: ServerSideApply=true
data:
  subscribers.toml: {{ quote $.Values.sidecar.subscribers }}
{{- end }}
