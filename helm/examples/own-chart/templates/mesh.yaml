{{ include "sagamesh.jobs" . }}
