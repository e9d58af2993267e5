{{- include "leasewarden.normalize" . -}}
{{- if .Values.rbac.create }}
{{- $role := printf "%s-pause.%s" (include "leasewarden.fullname" .) .Release.Namespace }}
{{- range .Values.operator.pause.namespaces }}
---
# Never a ClusterRole, which would include the Leases of the nodes and the control plane.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role | quote }}
  namespace: {{ . | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role | quote }}
  namespace: {{ . | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $role | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "leasewarden.serviceAccountName" $ | quote }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
