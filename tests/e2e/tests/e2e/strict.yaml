# The rules of strict platforms for a namespace. The test replaces NAMESPACE with its name.
#
# OpenShift assigns a user and a group to each namespace, and refuses Pods that want others.
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: { name: assigned-user }
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: NAMESPACE } }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
  matchConditions:
    - { name: no-user, expression: "!has(object.spec.securityContext.runAsUser)" }
  mutations:
    - patchType: ApplyConfiguration
      applyConfiguration:
        expression: >
          Object{spec: Object.spec{securityContext: Object.spec.securityContext{runAsUser: 1000650000, fsGroup: 1000650000}}}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: { name: assigned-user }
spec: { policyName: assigned-user }
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: assigned-user }
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: NAMESPACE } }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
  validations:
    - expression: object.spec.securityContext.runAsUser == 1000650000 && object.spec.securityContext.fsGroup == 1000650000
      message: the Pod must run as the user and group of its namespace
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: assigned-user }
spec: { policyName: assigned-user, validationActions: [Deny] }
---
# Service meshes add a container that never ends.
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: { name: sidecar }
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: NAMESPACE } }
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }
  matchConditions:
    - { name: wanted, expression: "object.metadata.?labels['sidecar.istio.io/inject'].orValue('') != 'false'" }
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >
          [JSONPatch{op: "add", path: "/spec/containers/-", value: Object.spec.containers{
            name: "sidecar", image: "leasewarden.local/pause:1", imagePullPolicy: "Never",
            resources: Object.spec.containers.resources{requests: {"cpu": "50m"}, limits: {"cpu": "100m"}},
            securityContext: Object.spec.containers.securityContext{
              allowPrivilegeEscalation: false, runAsNonRoot: true,
              seccompProfile: Object.spec.containers.securityContext.seccompProfile{type: "RuntimeDefault"},
              capabilities: Object.spec.containers.securityContext.capabilities{drop: ["ALL"]}
            }
          }}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: { name: sidecar }
spec: { policyName: sidecar }
---
apiVersion: v1
kind: ResourceQuota
metadata: { name: quota, namespace: NAMESPACE }
spec: { hard: { limits.cpu: "4" } }
---
apiVersion: v1
kind: LimitRange
metadata: { name: range, namespace: NAMESPACE }
spec: { limits: [{ type: Container, min: { cpu: 50m } }] }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: deny-all, namespace: NAMESPACE }
spec: { podSelector: {}, policyTypes: [Ingress, Egress] }
