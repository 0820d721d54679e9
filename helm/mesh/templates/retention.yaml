{{- if eq .Values.provisioning.mode "job" }}
{{- /*
Keeps events for as long as a consumer needs them. It acts three days ahead, so a run that fails is made up for by the next.
Its pods are of the component `provisioning`, whose network policy lets them reach NATS. NACK would take the longer retention back.
*/}}
{{- $of := dict "root" . "component" "provisioning" }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "mesh-common.fullname" . }}-retain
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels:
        {{- include "mesh-common.labels" $of | nindent 8 }}
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 900
      template:
        metadata:
          labels:
            {{- include "mesh-common.podLabels" $of | nindent 12 }}
          {{- with include "mesh-common.jobPodAnnotations" . | fromJson }}
          annotations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          {{- include "mesh-common.pod" $of | nindent 10 }}
          serviceAccountName: {{ include "mesh-common.serviceAccountName" . }}
          restartPolicy: Never
          containers:
            {{- include "mesh.container" (dict "root" . "name" "streams" "args" (list "streams" "retain" "--wait" "300")) | nindent 12 }}
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                {{- include "mesh-common.natsEnv" . | nindent 16 }}
              resources:
                {{- toYaml .Values.provisioning.resources | nindent 16 }}
              {{- with include "mesh-common.natsMounts" . }}
              volumeMounts:
                {{- . | nindent 16 }}
              {{- end }}
          {{- with include "mesh-common.natsVolumes" . }}
          volumes:
            {{- . | nindent 12 }}
          {{- end }}
{{- end }}
