{{/* The labels that differ between the operator's Pods, or between the replicas of Prometheus. The records drop them, so that an alert stays the
same when another Pod takes over. They keep all others, because any of those may tell two clusters apart. Takes the context. */}}
{{- define "leasewarden.replicaLabels" -}}
{{- $prometheus := "instance pod container endpoint node prometheus_replica" -}}
{{- $annotations := "kubernetes_pod_name kubernetes_node pod_template_hash app_kubernetes_io_version helm_sh_chart topology_kubernetes_io_zone" -}}
{{- $annotations = print $annotations " service_istio_io_canonical_revision" -}}
{{- $openTelemetry := "k8s_pod_name k8s_pod_uid k8s_pod_ip k8s_pod_start_time k8s_node_name k8s_replicaset_name host_name net_host_name" -}}
{{- $openTelemetry = print $openTelemetry " server_address service_instance_id service_version" -}}
{{- $known := list $prometheus $annotations $openTelemetry | join " " | splitList " " -}}
{{- /* The alerts select records by these two. */ -}}
{{- $ignored := without .Values.metrics.prometheusRule.ignoredLabels "job" "state" -}}
{{- concat $known $ignored | uniq | join "," -}}
{{- end -}}

{{/* The recording rules that the alerts read, as a YAML list. Each reads only those above it. Takes the context. */}}
{{- define "leasewarden.records" -}}
{{- $job := include "leasewarden.job" . | quote -}}
{{- $replica := include "leasewarden.replicaLabels" . -}}
{{- /* These name one Pod, also among several clusters. A scrape sets at least one. */ -}}
{{- $pod := "instance,pod,kubernetes_pod_name,k8s_pod_name" -}}
{{- /* A stream may have an alert label `service`, so only the name of the chart's Service is dropped. The copy prevents duplicate series
if a Pod is scraped both through that Service and directly. */ -}}
{{- $copyService := `"endpoint", "$1", "service", "(.+)"` -}}
{{- $dropService := printf `"service", "", "service", "%s-metrics"` (include "leasewarden.fullname" .) -}}

# Only the Pod that writes has metrics of streams, but two may overlap during a takeover.
- record: leasewarden:stream_input:max
  expr: |-
    max without ({{ $replica }}) (label_replace(label_replace(
      leasewarden_stream_alert_input{job={{ $job }}},
    {{ $copyService }}), {{ $dropService }}))

# The values of a Pod that no longer writes last for 4 minutes, so that no alert ends while another Pod takes over. That is less than any
# `for`, so they never raise an alert on their own. Do not add up time from them: one failure would look like 5 minutes of failures.
- record: leasewarden:stream_input:previous_pod
  expr: |-
    max without ({{ $replica }}) (label_replace(label_replace(
      last_over_time(leasewarden_stream_alert_input{job={{ $job }}}[4m])
      unless on ({{ $pod }}) leasewarden_operator_leader{job={{ $job }}} == 1,
    {{ $copyService }}), {{ $dropService }}))

# Both sides must be records, because Thanos Ruler and vmalert add labels to those that the scraped metrics lack.
- record: leasewarden:stream_input:last4m
  expr: |-
    leasewarden:stream_input:max{job={{ $job }}}
    or leasewarden:stream_input:previous_pod{job={{ $job }}}

# The counts come from the Lease, so those of one Pod go on in the next. The finished runs of a job are no changes of its leader.
- record: leasewarden:stream_leader_changes:increase10m
  expr: |-
    increase(leasewarden:stream_input:max{job={{ $job }},state="Transitions"}[10m])
    - ignoring (state) increase(leasewarden:stream_input:max{job={{ $job }},state="FinishedRuns"}[10m])
    or max without (state) (increase(leasewarden:stream_input:max{job={{ $job }},state="Transitions"}[10m]))

# The stream's state is of no use for failures: it is Overdue after a kill, and Leading after the takeover. 2 minutes without failures separate
# two of them, because a shorter gap may be a missed scrape.
- record: leasewarden:stream_failures:max2m
  expr: |-
    max without (state) (max_over_time(leasewarden:stream_input:max{job={{ $job }},state="Failures"}[2m]))

# Work that lasts for some minutes before it fails has recovered each time, so this counts how often failures begin. The second half ends the
# alert of a stream that is paused or gone.
- record: leasewarden:stream_failure_starts:count1h
  expr: |-
    count_over_time((
      leasewarden:stream_failures:max2m{job={{ $job }}}
      unless leasewarden:stream_failures:max2m{job={{ $job }}} offset 30s
    )[1h:30s])
    and ignoring (state) count_over_time((
      leasewarden:stream_input:max{job={{ $job }},state="Leader"}
      unless ignoring (state) leasewarden:stream_input:max{job={{ $job }},state="Paused"}
    )[2m:30s])

# This adds up the minutes with failures instead of using `for`, because work that fails again and again looks healthy in between. One lost node
# or one stall counts for at most a TTL, a minute and a renewal. The value is the failures in a row, so it is 0 for work that recovers each time.
- record: leasewarden:stream_failures:persistent
  expr: |-
    leasewarden:stream_failures:max2m{job={{ $job }}}
    and ignoring (state) count_over_time((
      leasewarden:stream_input:max{job={{ $job }},state="Failures"}
      unless ignoring (state) leasewarden:stream_input:max{job={{ $job }},state="Paused"}
    )[15m:30s]) / 2 > 5
    unless ignoring (state) leasewarden:stream_input:last4m{job={{ $job }},state="Paused"}
    or 0 * (leasewarden:stream_failure_starts:count1h{job={{ $job }}} >= 3)

- record: leasewarden:operator_leader:max
  expr: |-
    max without ({{ $replica }},service,namespace) (leasewarden_operator_leader{job={{ $job }}})

# A Pod that is gone counts for less time than the alert's `for`.
- record: leasewarden:request_failing:last90s
  expr: |-
    max without ({{ $replica }},service,namespace) (
      leasewarden_request_failing{job={{ $job }}}
      or last_over_time(leasewarden_request_failing{job={{ $job }}}[90s])
      unless on ({{ $pod }}) leasewarden_operator_leader{job={{ $job }}}
    )
{{- end -}}
