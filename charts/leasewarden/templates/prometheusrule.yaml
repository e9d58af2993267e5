{{- include "leasewarden.normalize" . -}}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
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
  {{- $rules := include "leasewarden.records" $ | fromYamlArray }}
  {{- range include "leasewarden.alerts" $ | fromYamlArray }}
  {{- if not (has .alert $values.disabled) }}
  {{- $annotations := merge (dict "runbook_url" (printf "%s/%s.md" (trimSuffix "/" $values.runbookUrl) .alert)) .annotations }}
  {{- /* Tells the alerts of several installations apart if they share a Prometheus. */}}
  {{- $labels := merge (dict "job" (include "leasewarden.job" $)) $values.alertLabels .labels }}
  {{- /* A label of a rule would replace that of a stream. It only does so for the names that no stream can set. */}}
  {{- if contains "leasewarden:stream_" .expr }}
  {{- range $name, $value := omit $labels "alertname" "container" "endpoint" "instance" "job" "name" "namespace" "pod" "severity" "state" "stream" }}
  {{- $_ := set $labels $name (printf "{{ with index $labels %q }}{{ . }}{{ else }}%s{{ end }}" $name $value) }}
  {{- end }}
  {{- end }}
  {{- $rules = append $rules (merge (dict "annotations" $annotations "labels" $labels) .) }}
  {{- end }}
  {{- end }}
  groups:
    {{- /* One group, so that the rules run in order. With a longer interval, the records would miss short failures.
    Mimir allows 20 rules in a group. For more, move the operator's alerts with their records, which restarts those alerts once. */}}
    - name: leasewarden
      interval: 30s
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
{{- end }}
