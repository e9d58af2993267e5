{{/* Gives the streams of an expression the labels of their `spec.alertLabels`. Takes the context, the expression, and how far back that
looks: the labels must outlast a gap in the metrics as long as the alert does, or it would go to another receiver meanwhile.

The names of these labels are unknown here, so this keeps all but those that a scrape adds. `service` may be either. */}}
{{- define "leasewarden.withStreamLabels" -}}
{{- $root := index . 0 -}}
{{- $labels := printf "max_over_time(leasewarden_stream_alert_labels{job=%q}[%s])" (include "leasewarden.job" $root) (index . 2) -}}
{{- $service := printf "%s-metrics" (include "leasewarden.fullname" $root) -}}
({{ index . 1 }})
* on (namespace, name, stream) group_right ()
  max without (job, instance, pod, container, endpoint) (
    label_replace({{ $labels }}, "service", "", "service", {{ quote $service }})
  )
or on (namespace, name, stream)
({{ index . 1 }})
{{- end -}}

{{/* The alerts, as a YAML list. Takes the context.

Only the replica that writes has metrics of streams. While another replica takes over, both may have them for a moment, so the
expressions aggregate them. {{ "{{" }} … }} writes the double braces of Prometheus's own templates. */}}
{{- define "leasewarden.alerts" -}}
{{- $values := .Values.metrics.prometheusRule -}}
{{- $job := printf "job=%q" (include "leasewarden.job" .) -}}
{{- $stream := "(namespace, name, stream)" -}}

{{- /* This adds up the time instead of using `for`, because work that fails again and again looks healthy in between. One lost node or
one stall counts for at most a TTL, a minute and a renewal. The state is of no use here: it is Overdue after each kill. */ -}}
{{- $failures := printf "leasewarden_stream_failures{%s}" $job -}}
{{- $paused := printf "leasewarden_stream_paused{%s}" $job -}}
{{- $failing := printf "max by %s (max_over_time(%s[2m]) unless %s)" $stream $failures $paused -}}
{{- $failing = printf "%s\nand count_over_time(max by %s (%s unless %s)[15m:30s]) > 10" $failing $stream $failures $paused -}}

{{- /* Work that lasts for some minutes before it fails has recovered each time, so this counts how often failures begin. 2 minutes without
the metric separate two failures, because a shorter gap may be a missed scrape. The state ends the alert of a stream that is paused or gone.
The value is 0, because these are no failures in a row. */ -}}
{{- $begins := printf "max by %s (max_over_time(%s[2m]))\nunless on %s max_over_time(%s[2m] offset 30s)" $stream $failures $stream $failures -}}
{{- $isActive := printf "max_over_time(leasewarden_stream_state{%s,state!=\"Paused\"}[2m])" $job -}}
{{- $failing = printf "%s\nor 0 * (count_over_time((%s)[1h:30s]) >= 3)\nand on %s %s" $failing $begins $stream $isActive -}}

{{- /* Other alerts leave it to LeasewardenWorkFailing to report what failures cause. */ -}}
{{- $unlessFailing := printf "unless on %s (%s)" $stream $failing -}}
{{- $unlessFailed := printf "unless on %s max_over_time(%s[10m])" $stream $failures -}}
{{- if has "LeasewardenWorkFailing" $values.disabled -}}
{{- $unlessFailing = "" -}}
{{- $unlessFailed = "" -}}
{{- end -}}

{{- /* An operator of 0.1 has no state. Then a lock that nobody holds counts. */ -}}
{{- $noLeader := printf "max by %s (leasewarden_stream_state{%s,state=\"NoLeader\"})" $stream $job -}}
{{- $noLeader = printf "(%s\nor max by %s (leasewarden_stream_held{%s}) == 0)" $noLeader $stream $job -}}
{{- $noLeader = printf "%s\nunless on %s leasewarden_stream_state{%s,state!=\"NoLeader\"}" $noLeader $stream $job -}}

{{- $changes := printf "sum by %s (increase(leasewarden_stream_transitions_total{%s}[10m]))" $stream $job -}}
{{- $runs := printf "sum by %s (increase(leasewarden_stream_finished_runs_total{%s}[10m]))" $stream $job -}}
{{- $flapping := printf "(%s\n- %s\nor %s) > 5\n%s" $changes $runs $changes $unlessFailed | trim -}}

{{- $maxLag := int64 $values.maxLagSeconds -}}
{{- $lagging := printf "max by %s (leasewarden_stream_lag_seconds{%s}) > %d\n%s" $stream $job $maxLag $unlessFailing | trim -}}
{{- $noStandby := printf "max by %s (leasewarden_stream_standbys{%s}) == 0\n%s" $stream $job $unlessFailing | trim -}}
{{- $ttlTooLong := printf "max by %s (leasewarden_stream_ttl_too_long{%s}) == 1" $stream $job -}}
{{- $isPaused := printf "max by %s (%s) == 1" $stream $paused -}}

- alert: LeasewardenWorkFailing
  expr: {{ include "leasewarden.withStreamLabels" (list . $failing "2m") | quote }}
  labels:
    severity: warning
  annotations:
    summary: The work of the stream {{ "{{ $labels.stream }}" }} fails
    {{- /* The message is no label of the alert, because each new message would be a new alert. */}}
    description: >-
      The work of the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) has been failing
      for more than 5 of the last 15 minutes, or has begun to fail at least 3 times in the last hour.
      {{ `{{ if $value }}Failures in a row: {{ $value | printf "%.0f" }}. {{ end -}}` }}
      {{ printf `{{ $info := printf "leasewarden_stream_failure_info{%%s,namespace=%%q,name=%%q}" %q $labels.namespace $labels.name -}}` $job }}
      {{ `{{ with printf "%s or topk(1, max_over_time(timestamp(%s)[1h:30s]))" $info $info | query }}Cause: {{ . | first | label "message" }}{{ end }}` }}
- alert: LeasewardenLagging
  expr: {{ include "leasewarden.withStreamLabels" (list . $lagging "2m") | quote }}
  for: 10m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ "{{ $labels.stream }}" }} is behind
    description: >-
      The leader of the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) is
      {{ "{{ $value | humanizeDuration }}" }} behind its input. For 10 minutes, its lag has been above {{ $maxLag }} seconds.
- alert: LeasewardenNoLeader
  expr: {{ include "leasewarden.withStreamLabels" (list . $noLeader "2m") | quote }}
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: Nobody leads the stream {{ "{{ $labels.stream }}" }}
    description: >-
      For 5 minutes no replica has led the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}),
      so nobody processes it.
- alert: LeasewardenLeaderFlapping
  expr: {{ include "leasewarden.withStreamLabels" (list . $flapping "10m") | quote }}
  labels:
    severity: warning
  annotations:
    summary: The leader of the stream {{ "{{ $labels.stream }}" }} changes again and again
    description: >-
      The stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) has changed its leader
      {{ "{{ $value | printf \"%.0f\" }}" }} times in 10 minutes.
- alert: LeasewardenTTLTooLong
  expr: {{ include "leasewarden.withStreamLabels" (list . $ttlTooLong "2m") | quote }}
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: The lock of the stream {{ "{{ $labels.stream }}" }} has a TTL of more than a day
    description: >-
      If the holder of the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) has crashed,
      no replica takes over until the TTL has passed.
- alert: LeasewardenNoStandby
  expr: {{ include "leasewarden.withStreamLabels" (list . $noStandby "2m") | quote }}
  for: 15m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ "{{ $labels.stream }}" }} has no standby
    description: >-
      For 15 minutes, no replica has been ready to take over the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}).
- alert: LeasewardenPaused
  expr: {{ include "leasewarden.withStreamLabels" (list . $isPaused "2m") | quote }}
  for: 1d
  labels:
    severity: warning
  annotations:
    summary: The stream {{ "{{ $labels.stream }}" }} has been paused for a day
    description: >-
      Nobody processes the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) until it is resumed.
- alert: LeasewardenOperatorDown
  expr: absent(leasewarden_operator_leader{ {{- $job -}} } == 1)
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: No Leasewarden operator writes statuses
    description: >-
      For 5 minutes, no replica of the operator has written statuses, or Prometheus could not scrape the one that does. So
      `kubectl get csleaders` may show old leaders, and the other alerts do not work. The leaders themselves are not affected.
- alert: LeasewardenOperatorBlind
  expr: max by (verb, resource) (leasewarden_request_failing{ {{- $job -}} }) == 1
  for: 2m
  labels:
    severity: warning
  annotations:
    summary: The Leasewarden operator cannot {{ "{{ $labels.verb }} {{ $labels.resource }}" }}
    description: >-
      For 2 minutes, the operator could not {{ "{{ $labels.verb }} {{ $labels.resource }}" }}. So `kubectl get csleaders` may show
      old leaders. The leaders themselves are not affected.
{{- end -}}
