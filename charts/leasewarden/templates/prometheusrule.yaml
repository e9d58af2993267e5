{{- include "leasewarden.normalize" . -}}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $job := printf "job=%q" (include "leasewarden.job" $) }}
{{- $values := . }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "leasewarden.fullname" $ | quote }}
  namespace: {{ default $.Release.Namespace .namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list $ "metrics" .labels) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list $ dict) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- $rules := include "leasewarden.alerts" $job | fromYamlArray }}
  {{- $kept := list }}
  {{- range $rules }}
  {{- if not (has .alert $values.disabled) }}
  {{- $annotations := merge (dict "runbook_url" (printf "%s/%s.md" (trimSuffix "/" $values.runbookUrl) .alert)) .annotations }}
  {{- /* Tells the alerts of several installations apart if they share a Prometheus. */}}
  {{- $labels := merge (dict "job" (include "leasewarden.job" $)) $values.alertLabels .labels }}
  {{- $kept = append $kept (merge (dict "annotations" $annotations "labels" $labels) .) }}
  {{- end }}
  {{- end }}
  groups:
    - name: leasewarden
      rules:
        {{- toYaml $kept | nindent 8 }}
{{- end }}
{{- end }}
