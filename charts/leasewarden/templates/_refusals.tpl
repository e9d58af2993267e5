{{/* Refuses combinations of values that cannot work, with all reasons at once, before anything is installed. Wrong types and
misspelt names are refused by values.schema.json. */}}
{{- define "leasewarden.refusals" -}}
{{- $v := .Values -}}
{{- $no := list -}}
{{- $monitored := or $v.metrics.serviceMonitor.enabled $v.metrics.podMonitor.enabled -}}
{{- if not $v.enabled -}}
{{- $no = append $no "enabled: false has no effect here. In the parent's Chart.yaml, add `condition: leasewarden.enabled` to the dependency" -}}
{{- end -}}
{{- if and (eq $v.scope "Cluster") $v.namespaces -}}
{{- $no = append $no "namespaces: needs scope=Namespaced; with scope=Cluster the operator serves all namespaces" -}}
{{- end -}}
{{- if and (eq $v.scope "Namespaced") $v.metrics.secure.enabled -}}
{{- $no = append $no "metrics.secure.enabled: needs scope=Cluster, because the operator needs a ClusterRole to ask the API server who may read" -}}
{{- end -}}
{{- if and (eq $v.scope "Namespaced") $v.rbac.aggregate -}}
{{- $no = append $no "rbac.aggregate: needs scope=Cluster, because only ClusterRoles can be aggregated" -}}
{{- end -}}
{{- range $feature := list "crashTakeover" "pause" -}}
{{- range (get $v.operator $feature).namespaces -}}
{{- if and (eq $v.scope "Namespaced") (not (has . (include "leasewarden.namespaces" $ | fromJsonArray))) -}}
{{- $no = append $no (printf "operator.%s.namespaces: the operator does not serve %s. Add it to `namespaces`" $feature .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $v.operator.crashTakeover.podSelector (not $v.operator.crashTakeover.namespaces) -}}
{{- $no = append $no "operator.crashTakeover.podSelector: needs operator.crashTakeover.namespaces" -}}
{{- end -}}
{{- if and (include "leasewarden.several" .) (not $v.operator.leaderElection.enabled) -}}
{{- $no = append $no "replicaCount: must be 0 or 1 with operator.leaderElection.enabled=false, or all replicas would write" -}}
{{- end -}}
{{- if and (eq $v.strategy.type "RollingUpdate") $v.strategy.rollingUpdate (not $v.operator.leaderElection.enabled) -}}
{{- if not (regexMatch "^0+%?$" (toString $v.strategy.rollingUpdate.maxSurge)) -}}
{{- $no = append $no "strategy.rollingUpdate.maxSurge: must be 0 with operator.leaderElection.enabled=false, or two replicas would write" -}}
{{- end -}}
{{- end -}}
{{- if and (not $v.serviceAccount.create) (not $v.serviceAccount.name) -}}
{{- $no = append $no "serviceAccount.name: must be given with serviceAccount.create=false, or every Pod of the namespace would get the operator's permissions" -}}
{{- end -}}
{{- if eq (int $v.metrics.port) (int $v.health.port) -}}
{{- $no = append $no "metrics.port: must differ from health.port" -}}
{{- end -}}
{{- if not $v.metrics.enabled -}}
{{- range tuple "serviceMonitor" "podMonitor" "prometheusRule" "dashboard" "secure" -}}
{{- if (index $v.metrics .).enabled -}}
{{- $no = append $no (printf "metrics.%s.enabled: needs metrics.enabled=true" .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $v.metrics.serviceMonitor.enabled $v.metrics.podMonitor.enabled -}}
{{- $no = append $no "metrics.podMonitor.enabled: not together with metrics.serviceMonitor.enabled, or everything would be scraped and counted twice" -}}
{{- end -}}
{{- if and $v.metrics.serviceMonitor.enabled (not $v.metrics.service.enabled) -}}
{{- $no = append $no "metrics.serviceMonitor.enabled: needs metrics.service.enabled=true. Or use metrics.podMonitor, which needs no Service" -}}
{{- end -}}
{{- if and $v.metrics.podMonitor.enabled $v.metrics.secure.enabled (not $v.metrics.podMonitor.authorization) -}}
{{- $no = append $no "metrics.podMonitor.authorization: must be given with metrics.secure.enabled=true, because a PodMonitor cannot read Prometheus's own token" -}}
{{- end -}}
{{- if and $v.metrics.prometheusRule.enabled (not $monitored) (not $v.metrics.prometheusRule.job) -}}
{{- $no = append $no "metrics.prometheusRule.enabled: needs metrics.serviceMonitor.enabled=true, or metrics.prometheusRule.job if you scrape the metrics by other means" -}}
{{- end -}}
{{- if and $v.metrics.prometheusRule.enabled $monitored $v.metrics.prometheusRule.job -}}
{{- $no = append $no "metrics.prometheusRule.job: not together with serviceMonitor or podMonitor, which set the job themselves" -}}
{{- end -}}
{{- $min := $v.podDisruptionBudget.minAvailable -}}
{{- $max := $v.podDisruptionBudget.maxUnavailable -}}
{{- if and (ne $min nil) (ne $max nil) -}}
{{- $no = append $no "podDisruptionBudget: set minAvailable or maxUnavailable, not both" -}}
{{- end -}}
{{- if and $v.podDisruptionBudget.enabled (include "leasewarden.several" .) -}}
{{- /* Kubernetes rounds a percentage up to whole Pods. */ -}}
{{- $stay := 0 -}}
{{- if hasSuffix "%" (toString $min) -}}
{{- $stay = div (add (mul (trimSuffix "%" $min | atoi) (int $v.replicaCount)) 99) 100 -}}
{{- else if ne $min nil -}}
{{- $stay = int $min -}}
{{- end -}}
{{- if and $v.replicaCount (ge (int $stay) (int $v.replicaCount)) -}}
{{- $no = append $no (printf "podDisruptionBudget.minAvailable: if %v of %v replicas must stay, no node can be drained" $min $v.replicaCount) -}}
{{- end -}}
{{- if regexMatch "^0+%?$" (toString $max) -}}
{{- $no = append $no (printf "podDisruptionBudget.maxUnavailable: if %v replicas may stop, no node can be drained" $max) -}}
{{- end -}}
{{- end -}}
{{- if not $v.worker.role.create -}}
{{- if $v.worker.namespaces -}}
{{- $no = append $no "worker.namespaces: needs worker.role.create=true" -}}
{{- end -}}
{{- if $v.worker.serviceAccounts -}}
{{- $no = append $no "worker.serviceAccounts: needs worker.role.create=true" -}}
{{- end -}}
{{- end -}}
{{- $seen := dict -}}
{{- $inNamespace := dict -}}
{{- range $v.worker.leases -}}
{{- $namespace := default $.Release.Namespace .namespace -}}
{{- $key := printf "%s/%s" $namespace .name -}}
{{- if hasKey $seen $key -}}
{{- $no = append $no (printf "worker.leases: %s is listed twice" $key) -}}
{{- end -}}
{{- $_ := set $seen $key true -}}
{{- $_ := set $inNamespace $namespace true -}}
{{- if and (not .stream) (or (gt (len .name) 52) (not (regexMatch "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$" .name)) (regexMatch "-x[a-z2-7]{10}$" .name)) -}}
{{- $no = append $no (printf "worker.leases: %s needs `stream`, because its stream may have another name. With --exact-name, repeat the name there" .name) -}}
{{- end -}}
{{- end -}}
{{- if and $v.worker.leases $v.worker.role.create -}}
{{- range include "leasewarden.workerNamespaces" . | fromJsonArray -}}
{{- if and (not (hasKey $inNamespace .)) (has . $v.worker.namespaces) -}}
{{- $no = append $no (printf "worker.leases: add a Lease in namespace %s, or remove it from worker.namespaces" .) -}}
{{- else if not (hasKey $inNamespace .) -}}
{{- $no = append $no (printf "worker.leases: add a Lease in namespace %s, or remove its service accounts, which could lock nothing" .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $v.flowControl.enabled (not $v.worker.serviceAccounts) (not $v.flowControl.serviceAccounts) -}}
{{- $no = append $no "flowControl.enabled: needs worker.serviceAccounts or flowControl.serviceAccounts, to tell which requests are for locks" -}}
{{- end -}}
{{- if gt (int $v.flowControl.handSize) (int $v.flowControl.queues) -}}
{{- $no = append $no "flowControl.handSize: must be at most flowControl.queues" -}}
{{- end -}}
{{- range $v.extraArgs -}}
{{- $flag := regexFind "^-(-[a-z-]+|[a-z])" . -}}
{{- if has $flag (list "--namespace" "-n" "--discovery" "--all-leases" "--crash-takeover-namespace" "--crash-takeover-pod-selector" "--pause-namespace" "--opt-in-role" "--opt-in-service-account" "--delete-unused-leases-after" "--status-policy" "--status-writes-per-second" "--leader-election" "--leader-election-lease-name" "--leader-election-namespace" "--leader-election-ttl" "--metrics-bind-address" "--metrics-secure" "--metrics-cert-dir" "--health-probe-bind-address" "--events" "--log" "--log-format") -}}
{{- $no = append $no (printf "extraArgs: %s is set by the chart. Use its values instead" $flag) -}}
{{- end -}}
{{- end -}}
{{- range $v.extraEnv -}}
{{- if or (has .name (list "POD_NAME" "POD_NAMESPACE")) (hasPrefix "LEASEWARDEN_" .name) -}}
{{- $no = append $no (printf "extraEnv: %s is set by the chart. Use its values instead" .name) -}}
{{- end -}}
{{- end -}}
{{- if $no -}}
{{- fail (printf "\n\nThese values cannot work:\n  - %s\n" (join "\n  - " $no)) -}}
{{- end -}}
{{- end -}}
