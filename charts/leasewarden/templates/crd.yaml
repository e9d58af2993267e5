{{- include "leasewarden.normalize" . -}}
{{- if .Values.crds.enabled }}
{{- /* The output of `leasewarden crd`. It is a template, because Helm does not upgrade CRDs in the folder crds/. */}}
{{- $crd := .Files.Get "files/crd.yaml" | fromYaml }}
{{- $annotations := ternary (dict "helm.sh/resource-policy" "keep") (dict) .Values.crds.keep }}
{{- $metadata := include "leasewarden.annotations" (list . $annotations) | fromYaml }}
{{- $_ := set $metadata "name" $crd.metadata.name }}
{{- $_ := set $metadata "labels" (include "leasewarden.labels" (list . "crd" dict) | fromYaml) }}
{{- toYaml (merge (dict "metadata" $metadata) $crd) }}
{{- end }}
