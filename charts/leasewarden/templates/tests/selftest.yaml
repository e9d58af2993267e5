{{- include "leasewarden.normalize" . -}}
{{- if .Values.tests.enabled }}
{{- $name := printf "%s-selftest" (include "leasewarden.fullname" .) }}
{{- $gone := "before-hook-creation,hook-succeeded" }}
{{- /* The test's permissions exist only while it runs, even if it fails, because Helm deletes the hooks that succeeded before the Pod.
The Pod stays until the next test. With `--logs`, Helm 3 deletes hooks first, and then asks for the log of a Pod with the name of each
hook. So all hooks have the Pod's name. */}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "selftest" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . (dict "helm.sh/hook" "test" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $gone)) }}
  {{- . | nindent 2 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "selftest" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . (dict "helm.sh/hook" "test" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $gone)) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  # `create` cannot be limited by name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [leasewarden-selftest]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "selftest" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . (dict "helm.sh/hook" "test" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" $gone)) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ $name | quote }}
    namespace: {{ .Release.Namespace | quote }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "selftest" (merge (dict) .Values.tests.podLabels .Values.podLabels)) | nindent 4 }}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  {{- with include "leasewarden.annotations" (list . (merge $hook .Values.tests.podAnnotations .Values.podAnnotations)) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name | quote }}
  automountServiceAccountToken: true
  enableServiceLinks: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  containers:
    - name: selftest
      image: {{ include "leasewarden.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [selftest, --namespace={{ .Release.Namespace }}]
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- /* The operator's replicas may occupy every node. */}}
  {{- with omit .Values.affinity "podAntiAffinity" }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
