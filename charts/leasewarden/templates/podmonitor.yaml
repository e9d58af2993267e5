{{- include "leasewarden.normalize" . -}}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "leasewarden.fullname" $ | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "metrics" .labels) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  namespaceSelector:
    matchNames: [{{ $.Release.Namespace | quote }}]
  selector:
    matchLabels:
      {{- include "leasewarden.selectorLabels" $ | nindent 6 }}
  podMetricsEndpoints:
    - {{- include "leasewarden.endpoint" (list $ .) | nindent 6 }}
{{- end }}
{{- end }}
