{{/* Names, labels, and lists that several templates need. */}}

{{- define "leasewarden.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 53 | trimSuffix "-" -}}
{{- end -}}

{{/* A DNS label of at most 52 characters. So names with a suffix are still valid, and it can be the name of a Lease. */}}
{{- define "leasewarden.fullname" -}}
{{- $name := default (lower .Chart.Name) .Values.nameOverride -}}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $full .Values.fullnameOverride | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* For objects outside the release's namespace. Two releases in different namespaces may have the same name. */}}
{{- define "leasewarden.globalName" -}}
{{- printf "%s.%s" (include "leasewarden.fullname" .) .Release.Namespace -}}
{{- end -}}

{{- define "leasewarden.serviceAccountName" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "leasewarden.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "leasewarden.selectorLabels" -}}
app.kubernetes.io/name: {{ include "leasewarden.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: operator
{{- end -}}

{{/* Takes the context, the component, and more labels. These cannot override the labels that the chart selects by. */}}
{{- define "leasewarden.labels" -}}
{{- $root := index . 0 -}}
{{- $own := dict
  "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-")
  "app.kubernetes.io/name" (include "leasewarden.name" $root)
  "app.kubernetes.io/instance" $root.Release.Name
  "app.kubernetes.io/component" (index . 1)
  "app.kubernetes.io/version" $root.Chart.AppVersion
  "app.kubernetes.io/part-of" "leasewarden"
  "app.kubernetes.io/managed-by" $root.Release.Service
-}}
{{- toYaml (merge $own (index . 2) $root.Values.commonLabels) -}}
{{- end -}}

{{/* Takes the context and a dict, and prints `annotations:` if there are any. */}}
{{- define "leasewarden.annotations" -}}
{{- $root := index . 0 -}}
{{- with merge (dict) (index . 1) $root.Values.commonAnnotations -}}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end -}}
{{- end -}}

{{- define "leasewarden.image" -}}
{{- with .Values.image -}}
{{- .repository -}}
{{- if or .tag (not .digest) }}:{{ default $.Chart.AppVersion .tag }}{{ end -}}
{{- with .digest }}@{{ . }}{{ end -}}
{{- end -}}
{{- end -}}

{{- define "leasewarden.electionLease" -}}
{{- default (include "leasewarden.fullname" .) .Values.operator.leaderElection.leaseName -}}
{{- end -}}

{{/* The namespaces of `scope: Namespaced`, as a JSON list. */}}
{{- define "leasewarden.namespaces" -}}
{{- default (list .Release.Namespace) .Values.namespaces | toJson -}}
{{- end -}}

{{/* The workers' ClusterRole, which can be bound in any namespace. Empty if each namespace has its own Role instead: with
`scope: Namespaced`, with `worker.namespaces`, and with `worker.leases`, because each namespace has other Leases. */}}
{{- define "leasewarden.workerClusterRole" -}}
{{- if and (eq .Values.scope "Cluster") (not .Values.worker.namespaces) (not .Values.worker.leases) -}}
{{- printf "%s-worker.%s" (include "leasewarden.fullname" .) .Release.Namespace -}}
{{- end -}}
{{- end -}}

{{/* The ClusterRole with which a namespace opts in to crash takeover and pauses. Empty if there is none. It exists only if the chart
creates the operator's roles and service account. Otherwise, permissions from elsewhere could look like an opt-in. */}}
{{- define "leasewarden.optInRole" -}}
{{- if and .Values.operator.optIn (eq .Values.scope "Cluster") .Values.rbac.create .Values.serviceAccount.create -}}
{{- printf "%s-opt-in.%s" (include "leasewarden.fullname" .) .Release.Namespace -}}
{{- end -}}
{{- end -}}

{{/* The operator's affinity. A required anti-affinity also keeps other Pods off the operator's nodes, so this exempts the Pod of
`helm test`, which has most of the operator's labels. */}}
{{- define "leasewarden.affinity" -}}
{{- $affinity := deepCopy .Values.affinity -}}
{{- $notTest := dict "key" "app.kubernetes.io/component" "operator" "NotIn" "values" (list "selftest") -}}
{{- range ($affinity.podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution -}}
{{- if kindIs "map" .labelSelector -}}
{{- $_ := set .labelSelector "matchExpressions" (append (default list .labelSelector.matchExpressions) $notTest) -}}
{{- end -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}

{{/* The namespaces of the workers, as a sorted JSON list. */}}
{{- define "leasewarden.workerNamespaces" -}}
{{- $all := default list .Values.worker.namespaces -}}
{{- /* Without `worker.namespaces` and `worker.leases`, workers may run in all namespaces that the operator serves. */ -}}
{{- if and (eq .Values.scope "Namespaced") (not $all) (not .Values.worker.leases) -}}
{{- $all = include "leasewarden.namespaces" . | fromJsonArray -}}
{{- end -}}
{{- range concat .Values.worker.serviceAccounts .Values.worker.leases -}}
{{- $all = append $all (default $.Release.Namespace .namespace) -}}
{{- end -}}
{{- $all | uniq | sortAlpha | toJson -}}
{{- end -}}

{{/* The rules of the workers' role. Takes the context and the names of Leases. An empty list means all Leases. */}}
{{- define "leasewarden.workerRules" -}}
{{- $root := index . 0 -}}
{{- $leases := index . 1 -}}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  {{- if $leases }}
  resourceNames:
    {{- toYaml $leases | nindent 4 }}
  verbs: [get, update]
  {{- else }}
  # `create` cannot be limited by name. With `worker.leases`, it is not needed.
  verbs: [get, create, update]
  {{- end }}
{{- if $root.Values.worker.role.watch }}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  {{- with $leases }}
  resourceNames:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  verbs: [list, watch]
{{- end }}
{{- end -}}

{{/* The rules of the operator's role, for the namespaces that it serves. */}}
{{- define "leasewarden.operatorRules" -}}
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, list, watch{{ if .Values.operator.deleteUnusedLeasesAfter }}, delete{{ end }}]
- apiGroups: [leasewarden.dev]
  resources: [changestreamleaders]
  {{- /* Without discovery, the operator still hands over or deletes objects that it has created before. */}}
  verbs: [list, watch{{ if .Values.operator.discovery }}, create{{ end }}, patch, delete]
- apiGroups: [leasewarden.dev]
  resources: [changestreamleaders/status]
  verbs: [update]
{{- if .Values.operator.events }}
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
{{- end }}
{{- end -}}

{{/* The label `job` of the operator's metrics. */}}
{{- define "leasewarden.job" -}}
{{- default (printf "%s/%s" .Release.Namespace (include "leasewarden.fullname" .)) .Values.metrics.prometheusRule.job -}}
{{- end -}}

{{/* The endpoint of the ServiceMonitor or PodMonitor. Takes the context and the monitor's values. */}}
{{- define "leasewarden.endpoint" -}}
{{- $root := index . 0 -}}
{{- $monitor := index . 1 -}}
port: metrics
path: /metrics
# Keep the label `namespace` of each stream. By default, Prometheus replaces it with the operator's namespace.
honorLabels: true
{{- with $monitor.interval }}
interval: {{ . }}
{{- end }}
{{- with $monitor.scrapeTimeout }}
scrapeTimeout: {{ . }}
{{- end }}
{{- if $root.Values.metrics.secure.enabled }}
scheme: https
tlsConfig:
  {{- toYaml (default (dict "insecureSkipVerify" true) $monitor.tlsConfig) | nindent 2 }}
{{- with $monitor.authorization }}
authorization:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
relabelings:
  # The alerts select the metrics by this label.
  - targetLabel: job
    replacement: {{ printf "%s/%s" $root.Release.Namespace (include "leasewarden.fullname" $root) }}
  {{- with $monitor.relabelings }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with $monitor.metricRelabelings }}
metricRelabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* Whether the built-in roles include ChangeStreamLeaders. By default, they do if the chart creates ClusterRoles anyway. */}}
{{- define "leasewarden.aggregates" -}}
{{- if ternary (eq .Values.scope "Cluster") .Values.rbac.aggregate (kindIs "invalid" .Values.rbac.aggregate) }}true{{ end -}}
{{- end -}}

{{/* Whether there may be several replicas. If `replicaCount` is null, another tool sets their number. */}}
{{- define "leasewarden.several" -}}
{{- if or (kindIs "invalid" .Values.replicaCount) (gt (int .Values.replicaCount) 1) }}true{{ end -}}
{{- end -}}
