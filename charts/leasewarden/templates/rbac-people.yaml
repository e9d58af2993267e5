{{- include "leasewarden.normalize" . -}}
{{- if include "leasewarden.aggregates" . }}
{{- /* The built-in roles view, edit and admin include ChangeStreamLeaders, but only the operator can change the status. */}}
{{- range $name, $verbs := dict "view" (list "get" "list" "watch") "edit" (list "create" "delete" "deletecollection" "patch" "update") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s-%s.%s" (include "leasewarden.fullname" $) $name $.Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "rbac" dict) | nindent 4 }}
    {{- if eq $name "view" }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    {{- end }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  - apiGroups: [leasewarden.dev]
    resources: [changestreamleaders]
    verbs:
      {{- toYaml $verbs | nindent 6 }}
  {{- if eq $name "view" }}
  - apiGroups: [leasewarden.dev]
    resources: [changestreamleaders/status]
    verbs: [get]
  {{- end }}
{{- end }}
{{- end }}
