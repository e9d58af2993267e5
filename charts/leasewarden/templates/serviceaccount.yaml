{{- include "leasewarden.normalize" . -}}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "leasewarden.serviceAccountName" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . .Values.serviceAccount.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
# The Deployment mounts the token explicitly. Other Pods with this service account do not get it by accident.
automountServiceAccountToken: false
{{- end }}
