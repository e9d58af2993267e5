{{/* The alerts, as a YAML list. They read the records of _records.tpl. Takes the context.

{{ "{{ … }}" }} writes the double braces of Prometheus's own templates. */}}
{{- define "leasewarden.alerts" -}}
{{- $job := include "leasewarden.job" . | quote -}}
{{- $maxLag := int64 .Values.metrics.prometheusRule.maxLagSeconds -}}
{{- /* Other alerts leave it to LeasewardenWorkFailing to report what failures cause. */ -}}
{{- $reportsFailures := not (has "LeasewardenWorkFailing" .Values.metrics.prometheusRule.disabled) -}}

{{- /* Without `honor_labels`, as on OpenShift, `namespace` is that of the operator. */ -}}
{{- $namespace := "{{ or $labels.exported_namespace $labels.namespace }}" -}}
{{- $stream := "{{ $labels.stream }}" -}}
{{- $object := printf "(ChangeStreamLeader %s/{{ $labels.name }})" $namespace -}}

- alert: LeasewardenWorkFailing
  expr: |-
    leasewarden:stream_failures:persistent{job={{ $job }}}
  labels:
    severity: warning
  annotations:
    summary: The work of the stream {{ $stream }} fails
    {{- /* The message is no label of the alert, because each new message would be a new alert. */}}
    description: >-
      The work of the stream {{ $stream }} {{ $object }} has been failing
      for more than 5 of the last 15 minutes, or has begun to fail at least 3 times in the last hour.
      {{ `{{ if $value }}Failures in a row: {{ $value | printf "%.0f" }}. {{ end -}}` }}
      {{- /* All labels of the alert select the cluster. That finds nothing if the stream has replaced a label of the scrape. */}}
      {{ printf `{{ $any := printf "job=%%q,name=%%q" %s $labels.name -}}` $job }}
      {{ `{{ $any = printf "%s,namespace=%q,exported_namespace=%q" $any $labels.namespace $labels.exported_namespace -}}` }}
      {{ `{{ $own := $any }}{{ range $name, $text := $labels }}{{ if and (match "^\\w+$" $name) (ne $name "service") (ne $name "__name__") -}}` }}
      {{ `{{ $own = printf "%s,%s=~%q" $own $name (print "|" (reReplaceAll "\\W" "." $text)) }}{{ end }}{{ end -}}` }}
      {{ `{{ $last := "leasewarden_stream_failure_info{%[1]s} or topk(1, max_over_time(timestamp(leasewarden_stream_failure_info{%[1]s})[1h:30s]))" -}}` }}
      {{ `{{ with or (printf $last $own | query) (printf $last $any | query) }}Cause: {{ . | first | label "message" }}{{ end }}` }}

- alert: LeasewardenLagging
  expr: |-
    max without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="Lag"}) > {{ $maxLag }}
    {{- if $reportsFailures }}
    unless leasewarden:stream_failures:persistent{job={{ $job }}}
    {{- end }}
  for: 10m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ $stream }} is behind
    description: >-
      The leader of the stream {{ $stream }} {{ $object }} is
      {{ "{{ $value | humanizeDuration }}" }} behind its input. For 10 minutes, its lag has been above {{ $maxLag }} seconds.

# The input lasts for 15 minutes after a skip, so one skip is enough. Without `for`, a new Pod of the operator would revive an alert that just ended.
- alert: LeasewardenSkippingEvents
  expr: |-
    max without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="Skips"}) > 0
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ $stream }} skips events
    description: >-
      The stream {{ $stream }} {{ $object }} has recently skipped an event that it could not handle.
      Skipped so far: {{ `{{ $value | printf "%.0f" }}` }}. `leasewarden checkpoint {{ $stream }}` shows the last error and the dead letters.

- alert: LeasewardenNoLeader
  expr: |-
    count without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="Leader"} == 0)
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: Nobody leads the stream {{ $stream }}
    description: >-
      For 5 minutes no replica has led the stream {{ $stream }} {{ $object }},
      so nobody processes it. If its application is gone for good, end this alert with
      `kubectl delete --namespace {{ $namespace }} --ignore-not-found
      lease/$(kubectl get --namespace {{ $namespace }} csleaders/{{ "{{ $labels.name }}" }} -o 'jsonpath={.status.leaseName}') csleaders/{{ "{{ $labels.name }}" }}`.

- alert: LeasewardenLeaderFlapping
  expr: |-
    leasewarden:stream_leader_changes:increase10m{job={{ $job }}} > 5
    {{- if $reportsFailures }}
    unless ignoring (state) max_over_time(leasewarden:stream_input:max{job={{ $job }},state="Failures"}[10m])
    {{- end }}
  labels:
    severity: warning
  annotations:
    summary: The leader of the stream {{ $stream }} changes again and again
    description: >-
      The stream {{ $stream }} {{ $object }} has changed its leader
      {{ "{{ $value | printf \"%.0f\" }}" }} times in 10 minutes.

- alert: LeasewardenTTLTooLong
  expr: |-
    max without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="TTLTooLong"}) == 1
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: The lock of the stream {{ $stream }} has a TTL of more than a day
    description: >-
      If the holder of the stream {{ $stream }} {{ $object }} has crashed,
      no replica takes over until the TTL has passed.

- alert: LeasewardenNoStandby
  expr: |-
    max without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="Standbys"}) == 0
    {{- if $reportsFailures }}
    unless leasewarden:stream_failures:persistent{job={{ $job }}}
    {{- end }}
  for: 15m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ $stream }} has no standby
    description: >-
      For 15 minutes, no replica has been ready to take over the stream {{ $stream }} {{ $object }}.

- alert: LeasewardenPaused
  expr: |-
    max without (state) (leasewarden:stream_input:last4m{job={{ $job }},state="Paused"}) == 1
  for: 1d
  labels:
    severity: warning
  annotations:
    summary: The stream {{ $stream }} has been paused for a day
    description: >-
      Nobody processes the stream {{ $stream }} {{ $object }} until it is resumed.

# Only its past metrics tell that a cluster should have an operator. `absent` remains for when no cluster has any.
- alert: LeasewardenOperatorDown
  expr: |-
    max_over_time(leasewarden:operator_leader:max{job={{ $job }}}[1h])
    unless leasewarden:operator_leader:max{job={{ $job }}} == 1
    or on () absent(leasewarden:operator_leader:max{job={{ $job }}} == 1)
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: No Leasewarden operator writes statuses
    description: >-
      For 5 minutes, no replica of the operator has written statuses, or Prometheus could not scrape the one that does. So
      `kubectl get csleaders` may show old leaders, and the other alerts do not work. The leaders themselves are not affected.

- alert: LeasewardenOperatorBlind
  expr: |-
    leasewarden:request_failing:last90s{job={{ $job }}} == 1
  for: 2m
  labels:
    severity: warning
  annotations:
    summary: The Leasewarden operator cannot {{ "{{ $labels.verb }} {{ $labels.resource }}" }}
    description: >-
      For 2 minutes, the operator could not {{ "{{ $labels.verb }} {{ $labels.resource }}" }}. So `kubectl get csleaders` may show
      old leaders. The leaders themselves are not affected.
{{- end -}}
