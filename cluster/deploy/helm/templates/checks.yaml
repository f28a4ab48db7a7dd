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

{{- /* Kubernetes refuses to change a StatefulSet's claim template, but only after Helm has applied the rest. */}}
{{- $steps := list }}
{{- range $component, $values := .Values.components }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $set := lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
{{- range dig "spec" "volumeClaimTemplates" list $set }}
{{- $installed := .spec.resources.requests.storage }}
{{- $growth := sub (include "agora.bytes" $values.storage) (include "agora.bytes" $installed) }}
{{- if lt $growth 0 }}
{{- fail (printf "components.%s.storage is %s, and a volume can't shrink: back up, install a new release, and run restore.sh" $component $installed) }}
{{- else if gt $growth 0 }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $values.storage))) | toJson }}
{{- range until (int $set.spec.replicas) }}
{{- $steps = append $steps (printf "kubectl patch -n %s pvc/data-%s-%d -p '%s'" $.Release.Namespace $name . $patch) }}
{{- end }}
{{- $steps = append $steps (printf "kubectl delete -n %s statefulset/%s --cascade=orphan" $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- with $steps }}
{{- $otherwise := "If the storage class does not allow expansion, back up, install a new release, and run restore.sh instead." }}
{{- fail (printf "an upgrade alone can't change `storage`. Run these commands, which stop no pod, and then repeat it:\n  %s\n%s" (join "\n  " .) $otherwise) }}
{{- end }}

{{- if .Values.backup.enabled }}
{{- if .Values.backup.keepDays }}
{{- fail "backup.keepDays has become backup.keep, a number of backups: add --set backup.keep=N,backup.keepDays=null" }}
{{- end }}
{{- if lt (int .Values.backup.keep) 1 }}{{ fail "backup.keep must be at least 1" }}{{ end }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "%s-backups" .Release.Name) }}
{{- $installed := dig "spec" "resources" "requests" "storage" "0" $claim }}
{{- if lt (sub (include "agora.bytes" .Values.backup.storage) (include "agora.bytes" $installed)) 0 }}
{{- fail (printf "backup.storage must be at least %s, since a volume can't shrink" $installed) }}
{{- end }}
{{- end }}
