{{- include "leasewarden.normalize" . -}}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "leasewarden.fullname" $ }}-dashboard
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "metrics" .labels) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ .annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
data:
  leasewarden.json: |
    {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
{{- end }}
