{{- include "leasewarden.normalize" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "leasewarden.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: {{ include "leasewarden.name" . | quote }}
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
    # The Pod of `helm test` needs the API server too.
    matchExpressions:
      - key: app.kubernetes.io/component
        operator: In
        values: [operator, selftest]
  policyTypes: [Ingress, Egress]
  ingress:
    # Allow probes from everywhere. They come from the node, which no selector matches.
    - ports:
        - port: health
          protocol: TCP
    {{- if .Values.metrics.enabled }}
    - ports:
        - port: metrics
          protocol: TCP
      from:
        {{- toYaml (default (list (dict "namespaceSelector" dict)) .Values.networkPolicy.metricsFrom) | nindent 8 }}
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    # The API server. Policies apply to the port behind its Service. Without addresses, this should also suit Cilium, which does not
    # match the API server by address.
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
      {{- with .Values.networkPolicy.apiServerCIDRs }}
      to:
        {{- range . }}
        - ipBlock:
            cidr: {{ . | quote }}
        {{- end }}
      {{- end }}
    # DNS, which OpenShift serves on port 5353.
    - ports:
        {{- range $port := list 53 5353 }}
        {{- range list "UDP" "TCP" }}
        - port: {{ $port }}
          protocol: {{ . }}
        {{- end }}
        {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
