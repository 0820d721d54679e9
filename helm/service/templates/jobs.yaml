{{ include "service.jobs" . }}
