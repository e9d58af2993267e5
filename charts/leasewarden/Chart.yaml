apiVersion: v2
name: leasewarden
description: "Shows who leads each stream: the operator of Leasewarden, for leader election and locks on Kubernetes Leases"
type: application
version: 0.1.7
appVersion: "0.1.7"
# The CRD uses validation rules in CEL and selectable fields. Both are stable since this version.
kubeVersion: ">=1.32.0-0"
home: https://github.com/leasewarden/leasewarden
icon: https://raw.githubusercontent.com/leasewarden/leasewarden/main/charts/leasewarden/icon.svg
sources:
  - https://github.com/leasewarden/leasewarden
keywords:
  - leader-election
  - lease
  - lock
  - fencing
  - operator
maintainers:
  - name: Leasewarden
    url: https://github.com/leasewarden
annotations:
  artifacthub.io/category: integration-delivery
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Deep Insights
  artifacthub.io/prerelease: "false"
  artifacthub.io/images: |
    - name: leasewarden
      image: ghcr.io/leasewarden/leasewarden:0.1.7
      platforms:
        - linux/amd64
        - linux/arm64
  artifacthub.io/crds: |
    - kind: ChangeStreamLeader
      version: v1beta1
      name: changestreamleaders.leasewarden.dev
      displayName: Change stream leader
      description: Which instance leads a stream, since when and until when
  artifacthub.io/crdsExamples: |
    - apiVersion: leasewarden.dev/v1beta1
      kind: ChangeStreamLeader
      metadata:
        name: inventory
      spec:
        streamName: inventory
  artifacthub.io/links: |
    - name: Install
      url: https://github.com/leasewarden/leasewarden/blob/main/docs/install.md
    - name: Runbooks
      url: https://github.com/leasewarden/leasewarden/tree/main/docs/runbooks
    - name: Security model
      url: https://github.com/leasewarden/leasewarden/blob/main/docs/security-model.md
