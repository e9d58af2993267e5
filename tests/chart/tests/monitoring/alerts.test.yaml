# Unit tests of the alerts, for `promtool test rules`. The rules are what the chart renders for release lw in namespace
# leasewarden-system, and are evaluated each minute. Series have the labels that Prometheus gives them by the chart's monitors.
tests:
  - name: work that fails for 20 minutes, and has no standby meanwhile
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Failures"}'
        values: '1+1x19 stale'
      - series: 'leasewarden_stream_failure_info{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",message="exit code 1"}'
        values: '1x5 stale'
      - series: 'leasewarden_stream_failure_info{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",message="exit code 3"}'
        values: '_x6 1x13 stale'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Standbys"}'
        values: '0x19 1x10'
    alert_rule_test:
      - eval_time: 4m
        alertname: LeasewardenWorkFailing
        exp_alerts: []
      - eval_time: 6m
        alertname: LeasewardenWorkFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The work of the stream orders fails
              description: 'The work of the stream orders (ChangeStreamLeader shop/orders) has been failing for more than 5 of the last 15 minutes, or has begun to fail at least 3 times in the last hour. Failures in a row: 7. Cause: exit code 3'
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenWorkFailing.md
      - eval_time: 18m
        alertname: LeasewardenNoStandby
        exp_alerts: []
      - eval_time: 22m
        alertname: LeasewardenWorkFailing
        exp_alerts: []

  - name: a follower that is behind, and catches up
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Lag"}'
        values: '600x12 300x5'
    alert_rule_test:
      - eval_time: 11m
        alertname: LeasewardenLagging
        exp_alerts: &lagging
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The stream orders is behind
              description: The leader of the stream orders (ChangeStreamLeader shop/orders) is 10m 0s behind its input. For 10 minutes, its lag has been above 300 seconds.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenLagging.md
      - eval_time: 13m
        alertname: LeasewardenLagging
        exp_alerts: []

  - name: a follower that skips events for a moment
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Skips"}'
        values: '1234567x14 stale'
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="a"}'
        values: '1x15'
    alert_rule_test:
      - eval_time: 5m
        alertname: LeasewardenSkippingEvents
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The stream orders skips events
              description: >-
                The stream orders (ChangeStreamLeader shop/orders) has recently skipped an event that it could not handle.
                Skipped so far: 1234567. `leasewarden checkpoint orders` shows the last error and the dead letters.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenSkippingEvents.md
      - eval_time: 15m
        alertname: LeasewardenSkippingEvents
        exp_alerts: []

  - name: a PodMonitor replaces the ServiceMonitor, and both scrape the Pod for a moment
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",service="lw-leasewarden-metrics",namespace="shop",name="orders",stream="orders",state="Lag"}'
        values: '600x6 stale'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Lag"}'
        values: '_x5 600x10'
    alert_rule_test:
      - eval_time: 11m
        alertname: LeasewardenLagging
        exp_alerts: *lagging

  - name: a stream without a leader
    interval: 1m
    input_series:
      # The replica that led has stopped; its series end, and the other's go on.
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Leader"}'
        values: '1 1 1 stale'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="b",namespace="shop",name="orders",stream="orders",state="Leader"}'
        values: '_ _ _ 0x30'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="b",namespace="shop",name="returns",stream="Returns",state="Leader"}'
        values: '1x40'
      # Free for less than five minutes, again and again: a rollout.
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="b",namespace="shop",name="rolling",stream="rolling",state="Leader"}'
        values: '0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1'
      # Another installation's, which has alerts of its own.
      - series: 'leasewarden_stream_alert_input{job="elsewhere/lw",instance="c",namespace="shop",name="other",stream="other",state="Leader"}'
        values: '0x40'
    alert_rule_test:
      - eval_time: 7m
        alertname: LeasewardenNoLeader
        exp_alerts: []
      - eval_time: 12m
        alertname: LeasewardenNoLeader
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: Nobody leads the stream orders
              description: >-
                For 5 minutes no replica has led the stream orders (ChangeStreamLeader shop/orders), so nobody processes it. If its
                application is gone for good, end this alert with `kubectl delete --namespace shop --ignore-not-found
                lease/$(kubectl get --namespace shop csleaders/orders -o 'jsonpath={.status.leaseName}') csleaders/orders`.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenNoLeader.md

  - name: one old series of a replica that does not lead any more raises nothing
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Leader"}'
        values: '0x30'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="b",namespace="shop",name="orders",stream="orders",state="Leader"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: LeasewardenNoLeader
        exp_alerts: []

  - name: leaders that change
    interval: 1m
    input_series:
      # One change a minute.
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Transitions"}'
        values: '0+1x30'
      # Three in all: a rollout of three Pods.
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="returns",stream="Returns",state="Transitions"}'
        values: '0 1 2 3 3x30'
    alert_rule_test:
      - eval_time: 3m
        alertname: LeasewardenLeaderFlapping
        exp_alerts: []
      - eval_time: 15m
        alertname: LeasewardenLeaderFlapping
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The leader of the stream orders changes again and again
              description: The stream orders (ChangeStreamLeader shop/orders) has changed its leader 10 times in 10 minutes.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenLeaderFlapping.md

  - name: a stream without a standby
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Standbys"}'
        values: '0x30'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="returns",stream="returns",state="Standbys"}'
        values: '0x5 1x25'
    alert_rule_test:
      - eval_time: 14m
        alertname: LeasewardenNoStandby
        exp_alerts: []
      - eval_time: 16m
        alertname: LeasewardenNoStandby
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The stream orders has no standby
              description: For 15 minutes, no replica has been ready to take over the stream orders (ChangeStreamLeader shop/orders).
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenNoStandby.md

  - name: a pause that was forgotten
    interval: 2m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="Paused"}'
        values: '1x800'
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="returns",stream="returns",state="Paused"}'
        values: '1x60 stale'
    alert_rule_test:
      - eval_time: 23h
        alertname: LeasewardenPaused
        exp_alerts: []
      - eval_time: 25h
        alertname: LeasewardenPaused
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The stream orders has been paused for a day
              description: Nobody processes the stream orders (ChangeStreamLeader shop/orders) until it is resumed.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenPaused.md

  - name: a lock with a TTL of decades
    interval: 1m
    input_series:
      - series: 'leasewarden_stream_alert_input{job="leasewarden-system/lw-leasewarden",instance="a",namespace="shop",name="orders",stream="orders",state="TTLTooLong"}'
        values: '1x10 stale'
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="a"}'
        values: '1x12'
    alert_rule_test:
      - eval_time: 6m
        alertname: LeasewardenTTLTooLong
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, namespace: shop, name: orders, stream: orders }
            exp_annotations:
              summary: The lock of the stream orders has a TTL of more than a day
              description: If the holder of the stream orders (ChangeStreamLeader shop/orders) has crashed, no replica takes over until the TTL has passed.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenTTLTooLong.md
      - eval_time: 12m
        alertname: LeasewardenTTLTooLong
        exp_alerts: []

  - name: no operator is scraped at all
    interval: 1m
    input_series:
      - series: 'leasewarden_operator_leader{job="elsewhere/lw",instance="c"}'
        values: '1x30'
    alert_rule_test:
      - eval_time: 4m
        alertname: LeasewardenOperatorDown
        exp_alerts: []
      - eval_time: 6m
        alertname: LeasewardenOperatorDown
        exp_alerts: &down
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden }
            exp_annotations:
              summary: No Leasewarden operator writes statuses
              description: For 5 minutes, no replica of the operator has written statuses, or Prometheus could not scrape the one that does. So `kubectl get csleaders` may show old leaders, and the other alerts do not work. The leaders themselves are not affected.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenOperatorDown.md

  - name: operators run, and none leads
    interval: 1m
    input_series:
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="a"}'
        values: '0x30'
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="b"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 6m
        alertname: LeasewardenOperatorDown
        exp_alerts: *down

  - name: an operator hands over, and one leads at all times but a minute
    interval: 1m
    input_series:
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="a"}'
        values: '1x10 0x30'
      - series: 'leasewarden_operator_leader{job="leasewarden-system/lw-leasewarden",instance="b"}'
        values: '0x11 1x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: LeasewardenOperatorDown
        exp_alerts: []

  - name: a permission is missing, and another request fails only for a moment
    interval: 1m
    input_series:
      - series: 'leasewarden_request_failing{job="leasewarden-system/lw-leasewarden",instance="a",verb="watch",resource="leases.coordination.k8s.io"}'
        values: '_x9 1x20'
      - series: 'leasewarden_request_failing{job="leasewarden-system/lw-leasewarden",instance="a",verb="update",resource="changestreamleaders/status.leasewarden.dev"}'
        values: '_x9 1 stale'
    alert_rule_test:
      - eval_time: 9m
        alertname: LeasewardenOperatorBlind
        exp_alerts: []
      - eval_time: 14m
        alertname: LeasewardenOperatorBlind
        exp_alerts:
          - exp_labels: { severity: warning, job: leasewarden-system/lw-leasewarden, verb: watch, resource: leases.coordination.k8s.io }
            exp_annotations:
              summary: The Leasewarden operator cannot watch leases.coordination.k8s.io
              description: For 2 minutes, the operator could not watch leases.coordination.k8s.io. So `kubectl get csleaders` may show old leaders. The leaders themselves are not affected.
              runbook_url: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks/LeasewardenOperatorBlind.md
