{{/* The alerts, as a YAML list. Takes the label matcher for the operator's metrics, `job="…"`.

Only the replica that writes has metrics of streams. While another replica takes over, both may have them for a moment, so the
expressions aggregate them. {{ "{{" }} … }} writes the double braces of Prometheus's own templates. */}}
{{- define "leasewarden.alerts" -}}
- alert: LeasewardenNoLeader
  expr: max by (namespace, name, stream) (leasewarden_stream_held{ {{- . -}} }) == 0
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: Nobody leads the stream {{ "{{ $labels.stream }}" }}
    description: >-
      For 5 minutes no instance has led the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}),
      so nobody processes it.
- alert: LeasewardenLeaderFlapping
  expr: sum by (namespace, name, stream) (increase(leasewarden_stream_transitions_total{ {{- . -}} }[10m])) > 5
  labels:
    severity: warning
  annotations:
    summary: The leader of the stream {{ "{{ $labels.stream }}" }} changes again and again
    description: >-
      The stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) has changed its leader
      {{ "{{ $value | printf \"%.0f\" }}" }} times in 10 minutes.
- alert: LeasewardenTTLTooLong
  expr: max by (namespace, name, stream) (leasewarden_stream_ttl_too_long{ {{- . -}} }) == 1
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: The lock of the stream {{ "{{ $labels.stream }}" }} has a TTL of more than a day
    description: >-
      If the holder of the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) has crashed,
      no instance takes over until the TTL has passed.
- alert: LeasewardenNoStandby
  expr: max by (namespace, name, stream) (leasewarden_stream_standbys{ {{- . -}} }) == 0
  for: 15m
  labels:
    severity: warning
  annotations:
    summary: The stream {{ "{{ $labels.stream }}" }} has no standby
    description: >-
      For 15 minutes, no replica has been ready to take over the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}).
- alert: LeasewardenPaused
  expr: max by (namespace, name, stream) (leasewarden_stream_paused{ {{- . -}} }) == 1
  for: 1d
  labels:
    severity: warning
  annotations:
    summary: The stream {{ "{{ $labels.stream }}" }} has been paused for a day
    description: >-
      Nobody processes the stream {{ "{{ $labels.stream }}" }} (ChangeStreamLeader {{ "{{ $labels.namespace }}/{{ $labels.name }}" }}) until it is resumed.
- alert: LeasewardenOperatorDown
  expr: absent(leasewarden_operator_leader{ {{- . -}} } == 1)
  for: 5m
  labels:
    severity: warning
  annotations:
    summary: No Leasewarden operator writes statuses
    description: >-
      For 5 minutes, no replica of the operator has written statuses, or Prometheus could not scrape the one that does. So
      `kubectl get csleaders` may show old leaders, and the other alerts do not work. The leaders themselves are not affected.
- alert: LeasewardenOperatorBlind
  expr: max by (verb, resource) (leasewarden_request_failing{ {{- . -}} }) == 1
  for: 2m
  labels:
    severity: warning
  annotations:
    summary: The Leasewarden operator cannot {{ "{{ $labels.verb }} {{ $labels.resource }}" }}
    description: >-
      For 2 minutes, the operator could not {{ "{{ $labels.verb }} {{ $labels.resource }}" }}. So `kubectl get csleaders` may show
      old leaders. The leaders themselves are not affected.
{{- end -}}
