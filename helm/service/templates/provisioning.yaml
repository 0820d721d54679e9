{{- if include "service.provisions" . }}
{{- /*
Checks and applies the service's declarations, as a user of its own: the service itself never gets the right to. Hooks run before the
pods change, so a refusal fails the release with nothing changed.

Below a parent chart, the first install has no hooks: see `service.checksOnInstall`.
*/}}
{{- $name := include "mesh-common.fullname" . }}
{{- $events := ternary "pre-install,pre-upgrade" "pre-upgrade" .Chart.IsRoot }}
{{- $migrationWeight := include "service.migrationWeight" . | int }}
{{- $files := include "service.project" . | fromJson }}
{{- $hook := dict "root" . "files" $files "inputs" (print $name "-provisioning") "deadline" (int .Values.provisioning.deadlineSeconds) }}
{{- /* An upgrade that includes the mesh may be what repairs NATS, and Argo CD runs these hooks on a first install too. */}}
{{- $upgrade := merge (dict "events" $events "ifReachable" (include "mesh-common.releaseHasMesh" .)) $hook }}
{{ include "service.jobInputs" (merge (dict "events" (print $events ",pre-rollback") "weight" (sub $migrationWeight 2)) $hook) }}

{{- /* `apply` checks too, so a separate check is needed only if a migration or another service's `apply` could precede it. */}}
{{- if or (eq .Values.migrations.mode "hook") (not .Chart.IsRoot) (include "service.startsFirst" .) }}
{{ include "service.job" (merge (dict "name" (print $name "-check") "verb" "plan" "weight" (sub $migrationWeight 1)) $upgrade) }}
{{- end }}
{{ include "service.job" (merge (dict "name" (print $name "-apply") "verb" "apply" "weight" (add $migrationWeight 2)) $upgrade) }}

{{- /*
Each revision also has a plain Job, which Helm does not wait for, and which the next revision removes. It waits a day for NATS, and
applies what no hook could. A Job cannot be changed, so its name has a hash of its content.
*/}}
{{- $plain := dict "root" . "files" $files "inputs" (print $name "-apply") "deadline" 86400 "verb" "apply" }}
{{- $hash := print (include "mesh-common.attempt" .) (toJson $files) (include "service.job" $plain) | sha256sum | trunc 8 }}
{{- $_ := set $plain "name" (print $name "-apply-" $hash) }}
{{ include "service.jobInputs" $plain }}
{{ include "service.job" $plain }}

{{- /*
A rollback is checked too, because Helm keeps a refused upgrade as a revision. Its hook passes while NATS is down. It does not share the
name of an upgrade's hook, so that `--atomic` leaves the log of the refusal.
*/}}
{{- $rollback := ternary (print $name "-rollback") $plain.name (empty (include "mesh-common.rollbackDeletesJob" .)) }}
{{ include "service.job" (merge (dict "name" $rollback "verb" "apply" "events" "pre-rollback" "weight" $migrationWeight "ifReachable" true) $hook) }}
{{- end }}
