apiVersion: v1
kind: ServiceAccount
metadata:
  name: shipping
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shipping
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shipping
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shipping}
subjects: [{kind: ServiceAccount, name: shipping}]
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shipping
spec:
  replicas: 3
  selector:
    matchLabels: {app: shipping}
  template:
    metadata:
      labels: {app: shipping}
    spec:
      serviceAccountName: shipping
      nodeSelector: {kubernetes.io/os: linux}
      containers:
        - name: shipping
          image: shipping:1
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          # Such as MONGODB_URL.
          envFrom: [{secretRef: {name: shipping, optional: true}}]
          ports: [{name: probes, containerPort: 8081}]
          # The program may take 5 minutes to start.
          startupProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 2
            failureThreshold: 150
          # A Pod without the permission to lead never becomes ready, which stops its rollout. Standbys are ready.
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            timeoutSeconds: 5
            # A blocked thread keeps the program from exiting, so the usual 30 s would only delay its restart.
            terminationGracePeriodSeconds: 5
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          # These settings meet the Pod Security Standard `restricted`.
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            seccompProfile: {type: RuntimeDefault}
