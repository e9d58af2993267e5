{{- include "leasewarden.normalize" . -}}
{{- if .Values.worker.role.create }}
{{- /* Keep the role when the release is uninstalled. Programs whose service accounts are bound to it would lose their locks. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" }}
{{- $role := include "leasewarden.workerClusterRole" . }}
{{- if $role }}
---
# For programs that use locks. Bind it in their namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "worker" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . $keep) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  {{- include "leasewarden.workerRules" (list . list) | nindent 2 }}
{{- end }}
{{- range $namespace := include "leasewarden.workerNamespaces" . | fromJsonArray }}
{{- /* In another namespace, a second release could have the same name. */}}
{{- $suffix := ternary "" (printf ".%s" $.Release.Namespace) (eq $namespace $.Release.Namespace) }}
{{- $name := printf "%s-worker%s" (include "leasewarden.fullname" $) $suffix }}
{{- if not $role }}
{{- $leases := list }}
{{- range $.Values.worker.leases }}
{{- if eq (default $.Release.Namespace .namespace) $namespace }}
{{- $leases = append $leases .name }}
{{- end }}
{{- end }}
---
# For programs that use locks.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "worker" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ $keep) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  {{- include "leasewarden.workerRules" (list $ ($leases | sortAlpha)) | nindent 2 }}
{{- end }}
{{- $subjects := list }}
{{- range $.Values.worker.serviceAccounts }}
{{- if eq (default $.Release.Namespace .namespace) $namespace }}
{{- $subjects = append $subjects .name }}
{{- end }}
{{- end }}
{{- with $subjects }}
{{- /* A roleRef cannot be changed, so each kind of role has a binding of its own. Helm creates the new binding before
it deletes the old one, so leaders keep their locks. */}}
{{- $kind := ternary "ClusterRole" "Role" (ne $role "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ printf "%s-worker-%s%s" (include "leasewarden.fullname" $) (lower $kind) $suffix | quote }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "worker" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ default $name $role | quote }}
subjects:
  {{- range . | uniq | sortAlpha }}
  - kind: ServiceAccount
    name: {{ . | quote }}
    namespace: {{ $namespace | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
