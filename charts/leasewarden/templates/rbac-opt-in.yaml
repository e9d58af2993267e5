{{- include "leasewarden.normalize" . -}}
{{- with include "leasewarden.optInRole" . }}
# Enables crash takeover and spec.paused in a namespace that binds it to the operator. Never use a ClusterRoleBinding, which would
# include the Leases of the nodes and the control plane.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ . | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
{{- /* A namespace's admin can bind only permissions that the built-in role has. */}}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, update]
{{- end }}
