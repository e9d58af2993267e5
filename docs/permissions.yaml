# The permissions that Leasewarden needs, for those who do not use the Helm chart. The chart creates the same Roles.
#
# 1. Create the Roles:
#      kubectl apply -n NAMESPACE -f docs/permissions.yaml
# 2. Bind `leasewarden-worker` to the service account of your program:
#      kubectl create rolebinding leasewarden-worker -n NAMESPACE --role leasewarden-worker --serviceaccount NAMESPACE:NAME
# 3. If you run the operator, bind the other two Roles to its service account in the same way. If it serves all namespaces,
#    create `leasewarden-operator` as a ClusterRole with the same rules instead.
# 4. In each `--pause-namespace`, also bind `leasewarden-worker` to the operator.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leasewarden-worker
rules:
  # To leave out `create`, which Kubernetes cannot limit to certain names, create the Leases yourself.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
  # Optional. Without these two verbs, each standby sends a request every second, and leaders cannot be paused, transferred or spread.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
  # Only with --label-leader. This allows changes to any Pod in the namespace: see leader-service.md.
  # - apiGroups: [""]
  #   resources: [pods]
  #   verbs: [patch, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leasewarden-operator
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch]
  - apiGroups: [leasewarden.dev]
    resources: [changestreamleaders]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [leasewarden.dev]
    resources: [changestreamleaders/status]
    verbs: [update]
  # Only with --delete-unused-leases-after.
  # - apiGroups: [coordination.k8s.io]
  #   resources: [leases]
  #   verbs: [delete]
  # Optional. Without this rule, the operator sends no Events.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Also for the operator, in its own namespace. Its replicas use the Lease `leasewarden-operator` to elect the one that writes. If you
# set another name with --leader-election-lease-name, change it here too.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: leasewarden-operator-election
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [leasewarden-operator]
    verbs: [update]
