# The CRD of the operator. `leasewarden crd` prints it. `kubectl get csleaders` then shows the leader of each stream.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: changestreamleaders.leasewarden.dev
spec:
  group: leasewarden.dev
  names:
    kind: ChangeStreamLeader
    plural: changestreamleaders
    shortNames:
    - csleaders
    - csl
    singular: changestreamleader
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The instance that leads. Empty if none does
      jsonPath: .status.holderIdentity
      name: Holder
      type: string
    - description: "Whether an instance leads: True, False or Unknown"
      jsonPath: .status.conditions[?(@.type=="Held")].status
      name: Held
      type: string
    - description: How long this instance has led
      jsonPath: .status.acquireTime
      name: Since
      type: date
    - description: The instance leads at least until this time (UTC)
      jsonPath: .status.expirationTime
      name: Expires
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The Lease that is the lock
      jsonPath: .status.leaseName
      name: Lease
      priority: 1
      type: string
    - description: How many seconds the lock stays held after its last renewal
      jsonPath: .status.leaseDurationSeconds
      name: TTL
      priority: 1
      type: integer
    - description: How often the lock was acquired
      jsonPath: .status.leaseTransitions
      name: Transitions
      priority: 1
      type: integer
    - description: The fencing token of this leadership
      jsonPath: .status.fencingToken
      name: Token
      priority: 1
      type: integer
    - description: Why the stream has a leader or not
      jsonPath: .status.conditions[?(@.type=="Held")].reason
      name: Reason
      priority: 1
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: >-
          Shows which instance leads a stream, since when, and until when. The lock
          itself is a Lease. To change the leader, stop or start instances.
        properties:
          spec:
            description: The stream whose leader is shown.
            properties:
              leaseName:
                description: >-
                  The name of the Lease that is the stream's lock, in the same namespace. Set it
                  only if the instances use a name prefix or another name than the default, which
                  they derive from the stream's name. It cannot be changed.
                maxLength: 253
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$
                type: string
              statusPolicy:
                description: "When the status is written. Full: on every change of leadership, and in between to keep expirationTime in the future. TransitionsOnly: only on changes of leadership, and without expirationTime."
                enum:
                - Full
                - TransitionsOnly
                nullable: true
                type: string
              streamName:
                description: >-
                  The name of the stream, exactly as the instances use it. Upper and lower case
                  matter. It has at most 1024 bytes and no control characters. It cannot be changed.
                maxLength: 1024
                minLength: 1
                pattern: ^\P{Cc}+$
                type: string
                x-kubernetes-validations:
                - message: "streamName cannot be changed: delete this object and create another"
                  rule: self == oldSelf
                - message: streamName must be at most 1024 bytes long
                  rule: size(bytes(self)) <= 1024
            required:
            - streamName
            type: object
            x-kubernetes-validations:
            - fieldPath: .leaseName
              message: "leaseName cannot be changed: delete this object and create another"
              rule: >-
                has(self.leaseName) == has(oldSelf.leaseName) && (!has(self.leaseName) ||
                self.leaseName == oldSelf.leaseName)
          status:
            description: >-
              The leader of the stream, as the operator saw it last. All times are in UTC and
              have whole seconds.
            nullable: true
            properties:
              acquireTime:
                description: When this instance became the leader. Absent if none leads.
                format: date-time
                nullable: true
                type: string
              conditions:
                description: "Ready: the Lease can be used and shown. It is also True if nobody leads. Held: an instance leads. The reason says why, and the message says what to do. CrashTakeover, in namespaces that have it: the operator releases the lock as soon as the leader has crashed."
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              expirationTime:
                description: >-
                  The instance leads at least until this time, and longer if it renews the lock.
                  If this time has passed and Held is True, the operator is down. Absent if no
                  instance leads, with statusPolicy TransitionsOnly, for a TTL below 3 seconds, and if
                  there are too many streams to keep it up to date for all.
                format: date-time
                nullable: true
                type: string
              fencingToken:
                description: >-
                  The fencing token of this leadership. Each later leadership has a higher one.
                  Absent if no instance leads, and for leaders of other tools, which have no token.
                format: int64
                nullable: true
                type: integer
              history:
                description: >-
                  The last 10 leaderships before the present one, the latest first. Gaps in
                  leaseTransitions are leaderships that were too short for the operator to see.
                items:
                  description: A leadership that is over.
                  properties:
                    crashReason:
                      description: "Set if the leader crashed, and the operator released the lock for it. It says why the container ended: OOMKilled, Error, or Completed for exit code 0."
                      nullable: true
                      type: string
                    ended:
                      description: "How that leadership ended. Released: the leader released the lock. Expired: it did not renew the lock in time. TakenOver: somebody made another instance the holder before the lock had expired. Wiped: somebody else removed the holder from the Lease. Deleted: the Lease was deleted. Reacquired: the leader acquired the lock again. Unknown: the operator did not see it."
                      enum:
                      - Released
                      - Expired
                      - TakenOver
                      - Wiped
                      - Deleted
                      - Reacquired
                      - Unknown
                      type: string
                    fencingToken:
                      description: The fencing token of that leadership, if it had one.
                      format: int64
                      nullable: true
                      type: integer
                    from:
                      description: When that leadership began.
                      format: date-time
                      nullable: true
                      type: string
                    holderIdentity:
                      description: The id of the instance that led. An id of more than 1024 bytes is shortened.
                      type: string
                    leaseTransitions:
                      description: The leaseTransitions of the Lease during that leadership.
                      format: int32
                      nullable: true
                      type: integer
                    to:
                      description: When that leadership ended. Absent if the operator did not see that.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - ended
                  - holderIdentity
                  type: object
                maxItems: 10
                type: array
                x-kubernetes-list-type: atomic
              holderIdentity:
                description: >-
                  The id of the instance that leads. Absent if none does. An id of more than 1024
                  bytes is shortened.
                nullable: true
                type: string
              leaseDurationSeconds:
                description: "The TTL: how many seconds the lock stays held after its last renewal."
                format: int32
                nullable: true
                type: integer
              leaseName:
                description: The name of the Lease that is the stream's lock, in the same namespace.
                nullable: true
                type: string
              leaseResourceVersion:
                description: The metadata.resourceVersion of the Lease that this status shows.
                nullable: true
                type: string
              leaseTransitions:
                description: How often the lock was acquired since the Lease was created.
                format: int32
                nullable: true
                type: integer
              leaseUid:
                description: The uid of the Lease that this status shows.
                nullable: true
                type: string
              observedGeneration:
                description: The metadata.generation of this object that the status belongs to.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: ChangeStreamLeader
        type: object
    selectableFields:
    - jsonPath: .spec.streamName
    - jsonPath: .status.holderIdentity
    served: true
    storage: true
    subresources:
      status: {}

