# Values of the chart. `make generate` generates README.md and values.schema.json from this file. A comment `# -- …` describes the value
# below it. A comment `# @schema {…}` adds to its JSON schema what the default value does not tell.

# @schema {type: object, additionalProperties: true}
# -- Values that a parent chart shares with all its charts. This chart does not use them.
global: {}
# @schema {x-empty: true}
# -- For a parent chart whose dependency has `condition: leasewarden.enabled`.
enabled: true

# @schema {maxLength: 52}
# -- Replaces the chart's name in the names of all objects.
nameOverride: ""
# @schema {maxLength: 52}
# -- Replaces the release's and the chart's name in the names of all objects.
fullnameOverride: ""
# @schema {additionalProperties: {type: string}}
# -- Labels for all objects.
commonLabels: {}
# @schema {additionalProperties: {type: string}}
# -- Annotations for all objects.
commonAnnotations: {}

# @schema {enum: [Cluster, Namespaced]}
# -- `Cluster`: the operator serves all namespaces. `Namespaced`: it serves those in `namespaces`, and needs no ClusterRole.
scope: Cluster
# @schema {items: {type: string, minLength: 1, maxLength: 63, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"}, uniqueItems: true}
# -- The namespaces to serve with `scope: Namespaced`. They must exist. Empty: the release's namespace.
namespaces: []

crds:
  # -- Install the CRD, and upgrade it with the chart. If you set this to false, install it with `leasewarden crd`.
  enabled: true
  # @schema {x-empty: true}
  # -- Keep the CRD and all ChangeStreamLeaders when you uninstall the release.
  keep: true

# @schema {type: [integer, "null"], minimum: 0}
# -- Replicas of the operator. One writes, and the others stand by. `null`: the chart does not set the number, so that you can scale the
# Deployment by other means.
replicaCount: 2

strategy:
  # @schema {enum: [RollingUpdate, Recreate]}
  # -- How an upgrade replaces the operator's Pods.
  type: RollingUpdate
  # @schema {additionalProperties: true}
  # -- `maxSurge` and `maxUnavailable`. Empty: with leader election, start a new Pod before an old one stops. If your anti-affinity
  # leaves no node for that Pod, set `maxSurge: 0`.
  rollingUpdate: {}

image:
  # @schema {minLength: 1}
  # -- Registry and name of the image.
  repository: ghcr.io/leasewarden/leasewarden
  # -- Tag of the image. Empty: the chart's appVersion.
  tag: ""
  # @schema {pattern: "^(sha256:[0-9a-f]{64})?$"}
  # -- Digest of the image, `sha256:…`. It wins over the tag.
  digest: ""
  # @schema {enum: [Always, IfNotPresent, Never]}
  # -- When to pull the image.
  pullPolicy: IfNotPresent
# @schema {items: {type: object, properties: {name: {type: string}}, required: [name], additionalProperties: false}}
# -- Secrets for a private registry.
imagePullSecrets: []

operator:
  # -- Create a ChangeStreamLeader for each lock that has none.
  discovery: true
  # -- Also show the elections of other tools, such as the scheduler and most operators. The operator only reads their Leases. They
  # cause no alerts, unless you create a ChangeStreamLeader for them.
  allLeases: false
  # @schema {enum: [Full, TransitionsOnly]}
  # -- When to write the status of objects without a `spec.statusPolicy`. `Full`: on every change of leadership or state, and in
  # between to keep EXPIRES and LAG up to date. `TransitionsOnly`: only on such changes, so there is no lag and no alert about it.
  statusPolicy: Full
  # @schema {minimum: 1}
  # -- The most status writes per second that only keep EXPIRES and LAG up to date. If that is not enough for all streams, EXPIRES has
  # a limit instead of a time for some, and LAG is late. The operator always writes changes of leadership at once.
  statusWritesPerSecond: 20
  # @schema {pattern: "^([1-9][0-9]*(s|m|h))?$"}
  # -- Delete Leases, and their ChangeStreamLeaders, that have been free for this long, such as `24h`. This is for programs with many
  # short-lived streams. The operator keeps a Lease if you wrote a ChangeStreamLeader for it, and those of `worker.leases`. Empty:
  # delete none.
  deleteUnusedLeasesAfter: ""
  # @schema {x-empty: true}
  # -- Let the admin of a namespace enable crash takeover and `spec.paused` there, by binding a ClusterRole that the chart creates. The
  # chart does not bind it. This needs all of `scope: Cluster`, `rbac.create` and `serviceAccount.create`.
  optIn: true
  crashTakeover:
    # @schema {items: {type: string, minLength: 1, maxLength: 63, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"}, uniqueItems: true}
    # -- Enable crash takeover in these namespaces, even if they have not opted in. They must exist. The operator gets permission to
    # read their Pods and to update their Leases, and alerts if it loses that.
    namespaces: []
    # -- In those namespaces, watch only the Pods with these labels, such as `app=orders`. Empty: all Pods.
    podSelector: ""
  pause:
    # @schema {items: {type: string, minLength: 1, maxLength: 63, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"}, uniqueItems: true}
    # -- Enable `spec.paused` in these namespaces, even if they have not opted in. They must exist. The operator gets
    # permission to create and update their Leases. With `worker.leases`, a pause cannot stop a running leader.
    namespaces: []
  # -- Kubernetes Events on each ChangeStreamLeader.
  events: true
  leaderElection:
    # -- Let the replicas elect the one that writes. Without this, you can run only one replica.
    enabled: true
    # @schema {maxLength: 52, pattern: "^([a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"}
    # -- The Lease for that election, in the release's namespace. Empty: the release's full name.
    leaseName: ""
    # @schema {minLength: 2, pattern: "^([1-9][0-9]{0,3}m)?([1-9][0-9]{0,3}s)?$"}
    # -- How long it takes until another replica replaces one that crashed, such as `15s` or `1m30s`.
    ttl: 15s
  log:
    # @schema {enum: [text, json]}
    # -- Format of the log.
    format: json
    # -- Log level or filter, for example `leasewarden=debug`. Empty: the program's default.
    filter: ""

serviceAccount:
  # -- Create a service account for the operator.
  create: true
  # @schema {maxLength: 253}
  # -- Name of the service account. Empty: the release's full name.
  name: ""
  # @schema {additionalProperties: {type: string}}
  # -- Annotations for the service account.
  annotations: {}

rbac:
  # -- Create the operator's roles and bind them.
  create: true
  # @schema {type: [boolean, "null"]}
  # -- (bool) Let the built-in roles `view`, `edit` and `admin` include ChangeStreamLeaders. Not set: yes with `scope: Cluster`, no with
  # `scope: Namespaced`, because it needs ClusterRoles.
  aggregate:

worker:
  role:
    # -- Create the role that your programs need to use locks. It is a ClusterRole, which you can bind in any namespace. With
    # `scope: Namespaced`, `worker.namespaces` or `worker.leases`, it is a Role in each namespace.
    create: true
    # -- Allow standbys to watch Leases. Without this, each standby sends a request every second, and a pause or a transfer cannot
    # stop a running leader.
    watch: true
  # @schema {items: {type: string, minLength: 1, maxLength: 63, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"}, uniqueItems: true}
  # -- Create the role only in these namespaces, and in those of `worker.serviceAccounts` and `worker.leases`. They must exist.
  namespaces: []
  # @schema {items: {type: object, properties: {name: {type: string, minLength: 1}, namespace: {type: string, minLength: 1}}, required: [name], additionalProperties: false}}
  # -- Service accounts of your programs, to bind the role to: `{name, namespace}`. Default namespace: the release's.
  serviceAccounts: []
  # @schema {items: {type: object, properties: {name: {type: string, maxLength: 253, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"}, stream: {type: string, minLength: 1, maxLength: 1024}, namespace: {type: string, minLength: 1}}, required: [name], additionalProperties: false}}
  # -- Leases that the chart creates: `{name, stream, namespace}`. Your programs may then use only these Leases, and create none. Set `stream`
  # if the stream and the Lease have different names.
  leases: []
  # -- Create these Leases with a Helm hook, which never changes an existing Lease. Set this to false for Argo CD and `helm template`.
  leasesByHook: true

metrics:
  # -- Serve `/metrics`.
  enabled: true
  # @schema {minimum: 1, maximum: 65535}
  # -- Port for metrics.
  port: 8080
  secure:
    # -- Serve metrics over TLS, and only to clients that may `get` the path. Only then do metrics and alerts have failure messages. This needs `scope: Cluster`.
    enabled: false
    # -- A Secret of type `kubernetes.io/tls` with the certificate. Empty: a self-signed certificate.
    certificateSecret: ""
    # @schema {items: {type: object, properties: {name: {type: string, minLength: 1}, namespace: {type: string, minLength: 1}}, required: [name, namespace], additionalProperties: false}}
    # -- Service accounts that may read the metrics, such as that of Prometheus: `{name, namespace}`.
    readers: []
  service:
    # -- Create a Service for the metrics.
    enabled: true
    # @schema {additionalProperties: {type: string}}
    # -- Annotations for the Service.
    annotations: {}
  serviceMonitor:
    # -- Create a ServiceMonitor. This needs the Prometheus operator.
    enabled: false
    # -- Namespace of the ServiceMonitor. Empty: the release's.
    namespace: ""
    # @schema {additionalProperties: {type: string}}
    # -- Labels by which your Prometheus selects ServiceMonitors.
    labels: {}
    # @schema {pattern: "^([0-9]+(ms|s|m|h))*$"}
    # -- How often to scrape. Empty: Prometheus's default.
    interval: 30s
    # @schema {pattern: "^([0-9]+(ms|s|m|h))*$"}
    # -- How long a scrape may take. Empty: Prometheus's default.
    scrapeTimeout: ""
    # @schema {additionalProperties: true}
    # -- `tlsConfig` for `metrics.secure`. Empty: the certificate is not verified, because it is self-signed.
    tlsConfig: {}
    # @schema {additionalProperties: true}
    # -- `authorization` for `metrics.secure`. Empty: the token of Prometheus's own service account.
    authorization: {}
    # @schema {items: {type: object, additionalProperties: true}}
    # -- More `relabelings`.
    relabelings: []
    # @schema {items: {type: object, additionalProperties: true}}
    # -- `metricRelabelings`.
    metricRelabelings: []
  podMonitor:
    # -- Create a PodMonitor instead of a ServiceMonitor.
    enabled: false
    # -- Namespace of the PodMonitor. Empty: the release's.
    namespace: ""
    # @schema {additionalProperties: {type: string}}
    # -- Labels by which your Prometheus selects PodMonitors.
    labels: {}
    # @schema {pattern: "^([0-9]+(ms|s|m|h))*$"}
    # -- How often to scrape. Empty: Prometheus's default.
    interval: 30s
    # @schema {pattern: "^([0-9]+(ms|s|m|h))*$"}
    # -- How long a scrape may take. Empty: Prometheus's default.
    scrapeTimeout: ""
    # @schema {additionalProperties: true}
    # -- `tlsConfig` for `metrics.secure`. Empty: the certificate is not verified, because it is self-signed.
    tlsConfig: {}
    # @schema {additionalProperties: true}
    # -- `authorization` for `metrics.secure`. A PodMonitor needs it, because it cannot use Prometheus's own token.
    authorization: {}
    # @schema {items: {type: object, additionalProperties: true}}
    # -- More `relabelings`.
    relabelings: []
    # @schema {items: {type: object, additionalProperties: true}}
    # -- `metricRelabelings`.
    metricRelabelings: []
  prometheusRule:
    # -- Create alerts. This needs the Prometheus operator.
    enabled: false
    # -- Namespace of the PrometheusRule. Empty: the release's.
    namespace: ""
    # @schema {additionalProperties: {type: string}}
    # -- Labels by which your Prometheus selects PrometheusRules.
    labels: {}
    # -- The label `job` of the operator's metrics. Set this if you scrape them without the chart's ServiceMonitor or PodMonitor.
    job: ""
    # @schema {additionalProperties: {type: string}}
    # -- More labels for each alert. The `spec.alertLabels` of a ChangeStreamLeader take precedence, except for `severity`.
    alertLabels: {}
    # @schema {items: {type: string, pattern: "^[a-zA-Z_][a-zA-Z0-9_]*$"}}
    # -- Labels of your own scrape that differ between the operator's Pods, such as a zone. The alerts drop them, as they do `pod` and `node`.
    ignoredLabels: []
    # @schema {minimum: 1}
    # -- LeasewardenLagging fires if a leader stays more than this many seconds behind its input.
    maxLagSeconds: 300
    # @schema {format: uri, minLength: 1}
    # -- URL of the folder with the runbooks. The chart adds the alert's name and `.md`.
    runbookUrl: https://github.com/leasewarden/leasewarden/blob/main/docs/runbooks
    # @schema {items: {type: string, enum: [LeasewardenWorkFailing, LeasewardenLagging, LeasewardenSkippingEvents, LeasewardenNoLeader, LeasewardenLeaderFlapping, LeasewardenTTLTooLong, LeasewardenNoStandby, LeasewardenPaused, LeasewardenOperatorDown, LeasewardenOperatorBlind]}, uniqueItems: true}
    # -- Alerts to leave out.
    disabled: []
  dashboard:
    # -- Create a ConfigMap with a Grafana dashboard, for Grafana's sidecar.
    enabled: false
    # -- Namespace of the ConfigMap. Empty: the release's.
    namespace: ""
    # @schema {additionalProperties: {type: string}}
    # -- Labels by which the sidecar selects dashboards.
    labels:
      grafana_dashboard: "1"
    # @schema {additionalProperties: {type: string}}
    # -- Annotations for the ConfigMap, for example the dashboard's folder.
    annotations: {}

# @schema {pattern: "^([0-9.]+|\\[[0-9a-fA-F:]+\\])?$"}
# -- The address for metrics and probes. Empty: all addresses, of IPv4 and IPv6.
bindAddress: ""

health:
  # @schema {minimum: 1, maximum: 65535}
  # -- Port for `/healthz` and `/readyz`.
  port: 8081

# @schema {additionalProperties: true}
# -- Liveness probe. The chart sets its path and port.
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
# @schema {additionalProperties: true}
# -- Readiness probe. Standbys are ready too.
readinessProbe:
  periodSeconds: 5
  timeoutSeconds: 3
  failureThreshold: 3
# @schema {additionalProperties: true}
# -- Startup probe. It allows a minute for a slow start.
startupProbe:
  periodSeconds: 2
  timeoutSeconds: 3
  failureThreshold: 30

# @schema {additionalProperties: true}
# -- Resources of each container. If a ResourceQuota or LimitRange refuses the Pods, change them here.
resources:
  requests:
    cpu: 10m
    memory: 64Mi
  limits:
    memory: 256Mi

# @schema {additionalProperties: true}
# -- Security context of the Pods. It fits the Pod Security Standard `restricted`. It sets no user, so that OpenShift can assign one.
# Elsewhere, the image's user 65532 applies.
podSecurityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
# @schema {additionalProperties: true}
# -- Security context of the containers.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

podDisruptionBudget:
  # -- Create a PodDisruptionBudget, so that a drain does not stop all replicas at once. There is none for a single replica.
  enabled: true
  # @schema {type: [integer, string, "null"], pattern: "^[0-9]+%$", minimum: 0}
  # -- (int or percentage) Replicas that must stay. Set either this or `maxUnavailable`.
  minAvailable:
  # @schema {type: [integer, string, "null"], pattern: "^[0-9]+%$", minimum: 0}
  # -- (int or percentage) Replicas that may stop at once. If you set neither, this is 1.
  maxUnavailable:

# @schema {items: {type: object, additionalProperties: true}}
# -- How to spread the Pods. Empty: over nodes, if possible. The chart adds the `labelSelector` if you leave it out.
topologySpreadConstraints: []
# @schema {additionalProperties: true}
# -- Affinity of the Pods. A `podAntiAffinity` does not apply to the Pod of `helm test`.
affinity: {}
# @schema {items: {type: object, additionalProperties: true}}
# -- Tolerations of the Pods.
tolerations: []
# @schema {additionalProperties: {type: string}}
# -- Labels of the nodes that the Pods may run on. The image needs Linux.
nodeSelector:
  kubernetes.io/os: linux
# -- Priority class of the Pods.
priorityClassName: ""
# @schema {minimum: 1}
# -- Seconds that an operator may take to stop.
terminationGracePeriodSeconds: 30

networkPolicy:
  # -- Create a NetworkPolicy that allows only what the operator and `helm test` need. Set this to true if your namespace denies all
  # traffic by default.
  enabled: false
  # @schema {items: {type: object, additionalProperties: true}}
  # -- Clients that may read the metrics, as in `from` of a NetworkPolicy. Empty: all Pods of the cluster.
  metricsFrom: []
  # @schema {items: {type: integer, minimum: 1, maximum: 65535}, minItems: 1, uniqueItems: true}
  # -- Ports on which the API server listens, which may differ from the port of its Service. The default covers most distributions,
  # including minikube and MicroK8s.
  apiServerPorts: [443, 6443, 8443, 16443]
  # @schema {items: {type: string, pattern: "^[0-9a-fA-F.:]+/[0-9]+$"}}
  # -- CIDRs of the API server. Empty: any address. Leave this empty with Cilium, which by default does not match the API server by its
  # address and would cut the operator off.
  apiServerCIDRs: []
  # @schema {items: {type: object, additionalProperties: true}}
  # -- More rules for `ingress`.
  extraIngress: []
  # @schema {items: {type: object, additionalProperties: true}}
  # -- More rules for `egress`.
  extraEgress: []

flowControl:
  # -- Reserve a share of the API server's capacity for locks, with a FlowSchema and a priority level.
  enabled: false
  # @schema {items: {type: object, properties: {name: {type: string, minLength: 1}, namespace: {type: string, minLength: 1}}, required: [name, namespace], additionalProperties: false}}
  # -- Service accounts that use locks, besides those in `worker.serviceAccounts`. `name: "*"` means all in the namespace.
  serviceAccounts: []
  # @schema {minimum: 1, maximum: 10000}
  # -- Precedence of the FlowSchema. It must be below 9000, the precedence of the built-in FlowSchema `service-accounts`.
  matchingPrecedence: 1000
  # @schema {minimum: 0}
  # -- The share of the API server's concurrency. All built-in levels together have 245.
  nominalConcurrencyShares: 20
  # @schema {minimum: 0, maximum: 100}
  # -- How much of this share other priority levels may borrow, in percent.
  lendablePercent: 50
  # @schema {type: [integer, "null"], minimum: 0}
  # -- (int) How much locks may borrow from other priority levels, in percent of this share. Not set: no limit.
  borrowingLimitPercent:
  # @schema {minimum: 1}
  # -- Number of queues.
  queues: 64
  # @schema {minimum: 1}
  # -- How many requests may wait in a queue.
  queueLengthLimit: 50
  # @schema {minimum: 1}
  # -- How many queues each service account uses.
  handSize: 6

tests:
  # -- Let `helm test` run a Pod that acquires, reads and releases a lock. The finished Pod stays, even after `helm uninstall`.
  enabled: true
  # @schema {additionalProperties: {type: string}}
  # -- Labels for that Pod. The default keeps Istio's sidecar out, which can keep the test from ending.
  podLabels:
    sidecar.istio.io/inject: "false"
  # @schema {additionalProperties: {type: string}}
  # -- Annotations for that Pod. The default keeps Linkerd's sidecar out.
  podAnnotations:
    linkerd.io/inject: disabled

# @schema {additionalProperties: {type: string}}
# -- Annotations for the Deployment.
deploymentAnnotations: {}
# @schema {additionalProperties: {type: string}}
# -- Labels for the Pods.
podLabels: {}
# @schema {additionalProperties: {type: string}}
# -- Annotations for the Pods.
podAnnotations: {}
# @schema {items: {type: string, pattern: "^-"}}
# -- More arguments for `leasewarden operator`. The chart refuses those that it sets itself.
extraArgs: []
# @schema {items: {type: object, properties: {name: {type: string, minLength: 1}, value: {type: string}}, required: [name], additionalProperties: true}}
# -- More environment variables for the operator.
extraEnv: []
# @schema {items: {type: object, additionalProperties: true}}
# -- More volumes for the operator's Pods.
extraVolumes: []
# @schema {items: {type: object, additionalProperties: true}}
# -- Where to mount these volumes.
extraVolumeMounts: []
# @schema {items: {type: [object, string], additionalProperties: true}}
# -- More objects to install with the chart. They may contain templates.
extraObjects: []
