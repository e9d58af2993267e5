{{- include "leasewarden.normalize" . -}}
{{- with .Values.flowControl }}
{{- if .enabled }}
{{- $name := include "leasewarden.globalName" $ }}
{{- $subjects := list (dict "name" (include "leasewarden.serviceAccountName" $) "namespace" $.Release.Namespace) }}
{{- range concat $.Values.worker.serviceAccounts .serviceAccounts }}
{{- $subjects = append $subjects (dict "name" .name "namespace" (default $.Release.Namespace .namespace)) }}
{{- end -}}
# Locks get their own priority level. In the level of the control plane's elections, thousands of locks would delay both.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "flow-control" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: {{ .nominalConcurrencyShares }}
    lendablePercent: {{ .lendablePercent }}
    {{- if not (kindIs "invalid" .borrowingLimitPercent) }}
    borrowingLimitPercent: {{ .borrowingLimitPercent }}
    {{- end }}
    limitResponse:
      type: Queue
      queuing:
        queues: {{ .queues }}
        queueLengthLimit: {{ .queueLengthLimit }}
        handSize: {{ .handSize }}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "flow-control" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  priorityLevelConfiguration:
    name: {{ $name | quote }}
  matchingPrecedence: {{ .matchingPrecedence }}
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        {{- range $subjects | uniq }}
        - kind: ServiceAccount
          serviceAccount:
            name: {{ .name | quote }}
            namespace: {{ .namespace | quote }}
        {{- end }}
      resourceRules:
        - apiGroups: [coordination.k8s.io]
          resources: [leases]
          namespaces: ["*"]
          verbs: [get, create, update, list, watch]
{{- end }}
{{- end }}
