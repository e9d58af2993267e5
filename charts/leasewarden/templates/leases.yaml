{{- include "leasewarden.normalize" . -}}
{{- /* Free Leases for `worker.leases`. They are created by a hook, because Helm overwrites the label managed-by of all other
objects, and the watches of 0.1.6 select by it. A hook fails if its object exists, so look up the Lease first. The Leases are
never deleted, because a program may hold them. The spec is empty, so that applying this again never touches a lock that is held. */}}
{{- range .Values.worker.leases }}
{{- $namespace := default $.Release.Namespace .namespace }}
{{- $exists := and $.Values.worker.leasesByHook (lookup "coordination.k8s.io/v1" "Lease" $namespace .name) }}
{{- if not $exists }}
{{- $annotations := dict "leasewarden.dev/stream" (default .name .stream) "helm.sh/resource-policy" "keep" }}
{{- if $.Values.worker.leasesByHook }}
{{- $_ := set $annotations "helm.sh/hook" "pre-install,pre-upgrade" }}
{{- /* Set a policy, because Helm's default deletes existing objects. */}}
{{- $_ := set $annotations "helm.sh/hook-delete-policy" "hook-failed" }}
{{- end }}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ .name | quote }}
  namespace: {{ $namespace | quote }}
  labels:
    app.kubernetes.io/managed-by: leasewarden
    app.kubernetes.io/component: stream-lock
  {{- with include "leasewarden.annotations" (list $ $annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec: {}
{{- end }}
{{- end }}
