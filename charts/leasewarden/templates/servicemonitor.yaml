{{- include "leasewarden.normalize" . -}}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
  endpoints:
    - {{- include "leasewarden.endpoint" (list $ .) | nindent 6 }}
      {{- if and $.Values.metrics.secure.enabled (not .authorization) }}
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      {{- end }}
{{- end }}
{{- end }}
