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
    - description: "When the lock expires unless it is renewed: a time (UTC), or else a limit such as within 15s"
      jsonPath: .status.expires
      name: Expires
      type: string
    - description: "Whether the work gets done: Leading, Idle, Paused, Overdue, Failing or NoLeader"
      jsonPath: .status.conditions[?(@.type=="Working")].reason
      name: State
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
    - description: About how many seconds the work is behind its input
      jsonPath: .status.work.lagSeconds
      name: Lag
      priority: 1
      type: integer
    - description: How long ago a run of the job last finished
      jsonPath: .status.lastFinishedTime
      name: Finished
      priority: 1
      type: date
    - description: Why the stream is in its state
      jsonPath: .status.conditions[?(@.type=="Working")].message
      name: Why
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
              alertLabels:
                additionalProperties:
                  maxLength: 256
                  minLength: 1
                  type: string
                description: "Labels for the alerts about this stream, such as team: shop, so that they reach its team. There can be 16. A name is a Prometheus label name of at most 63 characters. A value has 1 to 256 characters, and no control characters."
                maxProperties: 16
                type: object
                x-kubernetes-validations:
                - message: "the text must be one line, without control characters: in YAML, write >- instead of > or |"
                  rule: self.all(name, !self[name].matches(r'\p{Cc}'))
                - message: >-
                    a label name must have at most 63 letters, digits and underscores, and must not
                    begin with a digit
                  rule: self.all(name, name.matches('^[a-zA-Z_][a-zA-Z0-9_]{0,62}$'))
                - message: "namespace, name, stream, state, alertname, severity, job, instance, pod, container, endpoint and names that begin with __ are reserved: choose another label name"
                  rule: >-
                    self.all(name, !name.startsWith('__') && !(name in ['namespace', 'name',
                    'stream', 'state', 'alertname', 'severity', 'job', 'instance', 'pod', 'container',
                    'endpoint']))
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
              paused:
                description: >-
                  Keeps all instances from leading, until you remove this field or delete this
                  object. The leader is asked to stop, so work may run until the condition Working
                  says Paused. Ready is False until then. If pauses are not enabled in the namespace,
                  the message of Ready says how to enable them.
                nullable: true
                properties:
                  reason:
                    description: Why the stream is paused, for others to read. One line of at most 500 bytes.
                    maxLength: 500
                    minLength: 1
                    type: string
                    x-kubernetes-validations:
                    - message: "the text must be one line, without control characters: in YAML, write >- instead of > or |"
                      rule: "!self.matches(r'\\p{Cc}')"
                    - message: reason must be at most 500 bytes long
                      rule: size(bytes(self)) <= 500
                    - message: reason must not be blank
                      rule: size(self.trim()) > 0
                required:
                - reason
                type: object
              statusPolicy:
                description: "When the status is written. Full: on every change of leadership or state, and in between to keep expirationTime and the lag up to date. TransitionsOnly: only on changes of leadership or state, and without expirationTime and the lag."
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
                type: string
                x-kubernetes-validations:
                - message: "the text must be one line, without control characters: in YAML, write >- instead of > or |"
                  rule: "!self.matches(r'\\p{Cc}')"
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
            default:
              observedGeneration: -1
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
                description: "Ready: the Lease can be used and shown, and spec.paused is in effect if it is set. It is also True if nobody leads. Held: an instance leads. The reason says why, and the message says what to do. Working: an instance leads, and its work goes well. The reason is the state of the stream: Leading, Idle, Paused, Overdue, Failing or NoLeader. CrashTakeover, if the leader asks for it: the operator releases the lock as soon as the leader has crashed."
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
                  instance leads, for a pause without an end, with statusPolicy TransitionsOnly, for a
                  TTL below 3 seconds, and if there are too many streams to keep it up to date for
                  all.
                format: date-time
                nullable: true
                type: string
              expires:
                description: "The column EXPIRES: the expirationTime, or else words that stay true after a renewal, such as within 15s, or never for a pause without an end. Absent if the lock is not held. Scripts should read expirationTime."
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
                      description: "Set if the leader crashed, and its lock was released for it. Restarted: its container did that after a restart. Otherwise the operator did, and this says why the container ended: OOMKilled, Error, or Completed for exit code 0."
                      nullable: true
                      type: string
                    ended:
                      description: "How that leadership ended. Released: the leader released the lock, or its minimum hold ran out. Expired: it did not renew the lock in time. TakenOver: somebody made another instance the holder before the lock had expired. Wiped: somebody else removed the holder from the Lease. Deleted: the Lease was deleted. Reacquired: the leader acquired the lock again. Unknown: the operator did not see it."
                      enum:
                      - Released
                      - Expired
                      - TakenOver
                      - Wiped
                      - Deleted
                      - Reacquired
                      - Unknown
                      type: string
                    failure:
                      description: Why the work failed or stalled.
                      nullable: true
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
                    outcome:
                      description: "How the work of that leadership ended. Finished: it was done. Stopped: it was asked to stop. Failed: see failure. Stalled: the watchdog saw no progress. Absent if that is not known."
                      nullable: true
                      type: string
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
              lastFinishedTime:
                description: >-
                  When a run of the job last finished, by the clock of its leader. Failed and
                  interrupted runs do not count. Absent until the first one.
                format: date-time
                nullable: true
                type: string
              leaseDurationSeconds:
                description: "The TTL: how many seconds the lock stays held after its last renewal. A released Lease has 1."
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
                description: >-
                  The metadata.generation of this object that the status belongs to. -1 until an
                  operator has written the status.
                format: int64
                nullable: true
                type: integer
              work:
                description: >-
                  The report of the present or the last leader about its work. Absent if it
                  reports nothing, as with other tools.
                nullable: true
                properties:
                  failures:
                    default: 0
                    description: >-
                      How many leaderships in a row have failed. A finished run sets it back to 0,
                      and so does a minute of work.
                    format: int64
                    type: integer
                  finishedRuns:
                    default: 0
                    description: How many leaderships have finished their work, as the runs of a job do.
                    format: int64
                    type: integer
                  lagSeconds:
                    description: >-
                      About how many seconds the work is behind its input. Absent if it does not
                      report that, and with statusPolicy TransitionsOnly.
                    format: int64
                    nullable: true
                    type: integer
                  lastFailure:
                    description: Why the last of those leaderships failed.
                    nullable: true
                    type: string
                  problem:
                    description: The problem of work that still runs.
                    nullable: true
                    type: string
                  watchdogSeconds:
                    description: >-
                      For how many seconds the work may show no progress before it is stopped,
                      rounded up. Absent without a watchdog.
                    format: int64
                    nullable: true
                    type: integer
                type: object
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

