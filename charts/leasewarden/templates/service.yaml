{{- include "leasewarden.normalize" . -}}
{{- if and .Values.metrics.enabled .Values.metrics.service.enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leasewarden.fullname" . }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . .Values.metrics.service.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  type: ClusterIP
  # Headless, because Prometheus must scrape each replica. Only the one that leads has metrics of streams.
  clusterIP: None
  selector:
    {{- include "leasewarden.selectorLabels" . | nindent 4 }}
  ports:
    - name: metrics
      port: {{ .Values.metrics.port }}
      targetPort: metrics
      protocol: TCP
{{- end }}
