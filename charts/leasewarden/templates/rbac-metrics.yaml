{{- include "leasewarden.normalize" . -}}
{{- if .Values.metrics.secure.enabled }}
{{- $auth := printf "%s-metrics-auth.%s" (include "leasewarden.fullname" .) .Release.Namespace }}
{{- $reader := printf "%s-metrics-reader.%s" (include "leasewarden.fullname" .) .Release.Namespace }}
{{- if .Values.rbac.create }}
---
# Lets the operator ask the API server whom a token belongs to, and what this user may do.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $auth | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . dict) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $auth | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . dict) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $auth | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "leasewarden.serviceAccountName" . | quote }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
---
# For clients that read the metrics, such as Prometheus.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $reader | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "metrics" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . dict) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  - nonResourceURLs: [/metrics]
    verbs: [get]
{{- with .Values.metrics.secure.readers }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $reader | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "metrics" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $reader | quote }}
subjects:
  {{- range . }}
  - kind: ServiceAccount
    name: {{ .name | quote }}
    namespace: {{ .namespace | quote }}
  {{- end }}
{{- end }}
{{- end }}
