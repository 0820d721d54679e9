{{- $of := dict "root" . "component" "serve" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mesh-common.fullname" . }}
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.service.port }}
      targetPort: http
    {{- if include "service.exposesProgram" . }}
    - name: program
      port: {{ .Values.sidecar.port }}
      targetPort: program
    {{- end }}
{{- if eq .Values.relay.mode "deployment" }}
{{- $of := dict "root" . "component" "relay" }}
---
# Nobody calls a relay; it is here for whoever reads its metrics.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mesh-common.fullname" . }}-relay
  labels:
    {{- include "mesh-common.labels" $of | nindent 4 }}
spec:
  clusterIP: None
  selector:
    {{- include "mesh-common.selectorLabels" $of | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.service.port }}
      targetPort: http
{{- end }}
