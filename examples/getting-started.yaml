# Two replicas, of which one leads. docs/getting-started.md explains it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      serviceAccountName: worker
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: worker
          image: ghcr.io/leasewarden/leasewarden:0.1.7
          # Everything after `--` runs only while this replica leads the stream `orders`. Put your own program there. This image contains
          # only leasewarden, so the example runs a command that prints who leads.
          args: [run, orders, --, /usr/local/bin/leasewarden, status, orders, --watch]
          env:
            - {name: LEASEWARDEN_METRICS_BIND_ADDRESS, value: ":8081"}
          # A Pod without the permission to lead never becomes ready, which stops its rollout. Standbys are ready.
          readinessProbe: {httpGet: {path: /readyz, port: 8081}, periodSeconds: 1, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /healthz, port: 8081}, timeoutSeconds: 5}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          # These settings meet the Pod Security Standard `restricted`.
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
---
# The permission to use locks.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: worker
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: worker
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update, list, watch]
  # Only for the example's own command, which also prints earlier leaders.
  - apiGroups: [leasewarden.dev]
    resources: [changestreamleaders]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: worker
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: worker}
subjects: [{kind: ServiceAccount, name: worker}]
