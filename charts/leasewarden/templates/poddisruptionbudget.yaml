{{- include "leasewarden.normalize" . -}}
{{- if and .Values.podDisruptionBudget.enabled (include "leasewarden.several" .) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "leasewarden.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- if not (kindIs "invalid" .Values.podDisruptionBudget.minAvailable) }}
  minAvailable: {{ .Values.podDisruptionBudget.minAvailable }}
  {{- else if not (kindIs "invalid" .Values.podDisruptionBudget.maxUnavailable) }}
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  {{- else }}
  maxUnavailable: 1
  {{- end }}
  # A Pod that is not ready must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "leasewarden.selectorLabels" . | nindent 6 }}
{{- end }}
