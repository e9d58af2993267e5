{{/* Gives each value the type that the schema names first, so that no other template meets a missing value, or a number in place of a
text. It changes .Values once. Each template includes it first, because Helm promises no order. Helm hides values.schema.json from
templates, so files/ has a copy. */}}
{{- define "leasewarden.normalize" -}}
{{- if not .leasewardenNormalized -}}
{{- $_ := set . "leasewardenNormalized" true -}}
{{- include "leasewarden.normalizeValue" (dict "value" .Values "schema" (.Files.Get "files/values.schema.json" | fromJson) "path" "") -}}
{{- end -}}
{{- end -}}

{{/* Takes a dict with `value`, `schema` and `path`, and replaces its `value`. */}}
{{- define "leasewarden.normalizeValue" -}}
{{- $type := .schema.type -}}
{{- if kindIs "slice" $type }}{{ $type = first $type }}{{ end -}}
{{- if kindIs "map" .value -}}
  {{- $properties := default dict .schema.properties -}}
  {{- range $key, $schema := $properties -}}
    {{- if and (kindIs "invalid" (index $.value $key)) (hasKey $schema "x-empty") -}}
      {{- $_ := set $.value $key (get $schema "x-empty") -}}
    {{- else if and (kindIs "invalid" (index $.value $key)) $schema.properties -}}
      {{- $_ := set $.value $key (include "leasewarden.defaults" $schema | fromJson) -}}
    {{- end -}}
  {{- end -}}
  {{- range $key, $value := .value -}}
    {{- $schema := default $.schema.additionalProperties (get $properties $key) -}}
    {{- if not (kindIs "map" $schema) -}}
    {{- else if kindIs "invalid" $value -}}
      {{- $_ := unset $.value $key -}}
    {{- else -}}
      {{- $child := dict "value" $value "schema" $schema "path" (printf "%s/%s" $.path $key) -}}
      {{- include "leasewarden.normalizeValue" $child -}}
      {{- $_ := set $.value $key $child.value -}}
    {{- end -}}
  {{- end -}}
{{- else if kindIs "slice" .value -}}
  {{- $items := list -}}
  {{- range $index, $value := .value -}}
    {{- $child := dict "value" $value "schema" $.schema.items "path" (printf "%s/%d" $.path $index) -}}
    {{- include "leasewarden.normalizeValue" $child -}}
    {{- $items = append $items $child.value -}}
  {{- end -}}
  {{- $_ := set . "value" $items -}}
{{- else -}}
  {{- /* Helm reads the numbers of a file as floats, and prints 1234567 as 1.234567e+06. */ -}}
  {{- if kindIs "float64" .value -}}
    {{- if and (eq $type "string") (or (lt .value 100.0) (ge .value 1e15)) -}}
      {{- fail (printf "at '%s': put this number in quotes. YAML may have changed it: it reads 1.0 as 1, and rounds long numbers" .path) -}}
    {{- end -}}
    {{- $_ := set . "value" (int64 .value) -}}
  {{- end -}}
  {{- if eq $type "string" }}{{ $_ := set . "value" (toString .value) }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* Takes the schema of a group of values, and prints their defaults as JSON. A group inside it stays empty. */}}
{{- define "leasewarden.defaults" -}}
{{- $defaults := dict -}}
{{- range $key, $schema := .properties }}{{ $_ := set $defaults $key $schema.default }}{{ end -}}
{{- toJson $defaults -}}
{{- end -}}
