{{- include "leasewarden.normalize" . -}}
{{- include "leasewarden.refusals" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "leasewarden.fullname" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leasewarden.labels" (list . "operator" dict) | nindent 4 }}
  {{- with include "leasewarden.annotations" (list . .Values.deploymentAnnotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  {{- if not (kindIs "invalid" .Values.replicaCount) }}
  replicas: {{ .Values.replicaCount }}
  {{- end }}
  revisionHistoryLimit: 5
  selector:
    matchLabels:
      {{- include "leasewarden.selectorLabels" . | nindent 6 }}
  strategy:
    type: {{ .Values.strategy.type }}
    {{- if eq .Values.strategy.type "RollingUpdate" }}
    rollingUpdate:
      {{- if .Values.strategy.rollingUpdate }}
      {{- toYaml .Values.strategy.rollingUpdate | nindent 6 }}
      {{- else if .Values.operator.leaderElection.enabled }}
      # Start the new Pod before the old one stops, so that it can take over at once.
      maxSurge: 1
      maxUnavailable: 0
      {{- else }}
      # Without an election, two replicas would write at the same time.
      maxSurge: 0
      maxUnavailable: 1
      {{- end }}
    {{- end }}
  template:
    metadata:
      labels:
        {{- include "leasewarden.labels" (list . "operator" .Values.podLabels) | nindent 8 }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "operator" }}
      {{- with include "leasewarden.annotations" (list . (merge (dict) .Values.podAnnotations $annotations)) }}
      {{- . | nindent 6 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "leasewarden.serviceAccountName" . | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "leasewarden.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - operator
            {{- if eq .Values.scope "Namespaced" }}
            {{- range include "leasewarden.namespaces" . | fromJsonArray }}
            - --namespace={{ . }}
            {{- end }}
            {{- end }}
            {{- with .Values.operator }}
            - --discovery={{ .discovery }}
            {{- if .allLeases }}
            - --all-leases
            {{- end }}
            - --status-policy={{ .statusPolicy }}
            - --status-writes-per-second={{ .statusWritesPerSecond }}
            {{- with .deleteUnusedLeasesAfter }}
            - --delete-unused-leases-after={{ . }}
            {{- /* A Lease that is older than its entry does not have the annotation that keeps it. */}}
            {{- range $.Values.worker.leases }}
            - --keep-lease={{ default $.Release.Namespace .namespace }}/{{ .name }}
            {{- end }}
            {{- end }}
            {{- range .crashTakeover.namespaces }}
            - --crash-takeover-namespace={{ . }}
            {{- end }}
            {{- range .pause.namespaces }}
            - --pause-namespace={{ . }}
            {{- end }}
            {{- with .crashTakeover.podSelector }}
            - {{ printf "--crash-takeover-pod-selector=%s" . | quote }}
            {{- end }}
            - --events={{ .events }}
            - --leader-election={{ .leaderElection.enabled }}
            {{- if .leaderElection.enabled }}
            - --leader-election-lease-name={{ include "leasewarden.electionLease" $ }}
            - --leader-election-ttl={{ .leaderElection.ttl }}
            {{- end }}
            - --log-format={{ .log.format }}
            {{- with .log.filter }}
            - {{ printf "--log=%s" . | quote }}
            {{- end }}
            {{- end }}
            {{- with include "leasewarden.optInRole" . }}
            - {{ printf "--opt-in-role=%s" . | quote }}
            - {{ printf "--opt-in-service-account=%s:%s" $.Release.Namespace (include "leasewarden.serviceAccountName" $) | quote }}
            {{- end }}
            - --health-probe-bind-address={{ .Values.bindAddress }}:{{ .Values.health.port }}
            {{- if .Values.metrics.enabled }}
            - --metrics-bind-address={{ .Values.bindAddress }}:{{ .Values.metrics.port }}
            {{- if .Values.metrics.secure.enabled }}
            - --metrics-secure=true
            {{- if .Values.metrics.secure.certificateSecret }}
            - --metrics-cert-dir=/etc/leasewarden/metrics-tls
            {{- end }}
            {{- end }}
            {{- else }}
            - --metrics-bind-address=
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ tpl . $ | quote }}
            {{- end }}
          env:
            # The name of this replica in the election and in Events.
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- if .Values.metrics.enabled }}
            - name: metrics
              containerPort: {{ .Values.metrics.port }}
              protocol: TCP
            {{- end }}
            - name: health
              containerPort: {{ .Values.health.port }}
              protocol: TCP
          livenessProbe:
            {{- toYaml (merge (dict "httpGet" (dict "path" "/healthz" "port" "health")) .Values.livenessProbe) | nindent 12 }}
          readinessProbe:
            {{- toYaml (merge (dict "httpGet" (dict "path" "/readyz" "port" "health")) .Values.readinessProbe) | nindent 12 }}
          startupProbe:
            {{- toYaml (merge (dict "httpGet" (dict "path" "/healthz" "port" "health")) .Values.startupProbe) | nindent 12 }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          {{- $certificate := and .Values.metrics.secure.enabled .Values.metrics.secure.certificateSecret }}
          {{- if or $certificate .Values.extraVolumeMounts }}
          volumeMounts:
            {{- if $certificate }}
            - name: metrics-tls
              mountPath: /etc/leasewarden/metrics-tls
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
      {{- if or $certificate .Values.extraVolumes }}
      volumes:
        {{- if $certificate }}
        - name: metrics-tls
          secret:
            secretName: {{ .Values.metrics.secure.certificateSecret | quote }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity:
        {{- include "leasewarden.affinity" . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- $selector := dict "matchLabels" (include "leasewarden.selectorLabels" . | fromYaml) }}
        {{- $spread := list (dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" "ScheduleAnyway") }}
        {{- range default $spread .Values.topologySpreadConstraints }}
        - {{- toYaml (merge (dict) . (dict "labelSelector" $selector)) | nindent 10 }}
        {{- end }}
