{{/* Refuses values that are invalid, or that would break the installed release. Renders nothing. */}}
{{- if gt (len .Release.Name) 40 }}{{ fail "the release name may have 40 characters at most" }}{{ end }}
{{- range $component, $values := .Values.components }}
{{- $most := get (dict "customer" 9 "product" 9 "financial" 9 "seller" 99 "buyer" 99) $component }}
{{- if not $most }}{{ fail (printf "there is no component %s" $component) }}{{ end }}
{{- $replicas := include "agora.replicas" (list $ $component) | int }}
{{- if or (lt $replicas 1) (gt $replicas $most) }}
{{- fail (printf "components.%s.replicas must be 1 to %d" $component $most) }}
{{- end }}
{{- $installed := include "agora.installedReplicas" (list $ $component) | int }}

{{- /* A removed member is not ready. */}}
{{- if $values.storage }}
{{- range untilStep $replicas $installed 1 }}
{{- $pod := printf "%s-%s-%d" $.Release.Name $component . }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "%s is still a voter: run `agora remove-node %s` before lowering components.%s.replicas" $pod $pod $component) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
