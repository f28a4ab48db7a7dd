{{/* The cluster file's keys that come before its tables. */}}
{{- define "agora.keys" -}}
cluster = "{{ .Release.Name }}"
data = "/var/lib/agora"
accounts.min_password_length = {{ int .Values.minPasswordLength }}
{{- include "agora.shop" . }}
{{- end }}

{{/* Only the settings that differ from the defaults. */}}
{{- define "agora.shop" -}}
{{- $installed := include "agora.installedFile" . }}
{{- range list "publicCatalog" "feedbackNeedsPurchase" }}
{{- $line := printf "shop.%s = true" (snakecase .) }}
{{- $isOn := dig . nil ($.Values.shop | default dict) }}
{{- if kindIs "invalid" $isOn }}
{{- $isOn = or (not $installed) (contains $line $installed) }}
{{- end }}
{{- if $isOn }}
{{ $line }}
{{- end }}
{{- end }}
{{- $kept := regexFind "shop.currency = \"[A-Z]{3}" $installed | trunc -3 | default "USD" }}
{{- $currency := dig "currency" nil (.Values.shop | default dict) | default $kept | upper }}
{{- if ne $currency "USD" }}
shop.currency = {{ quote $currency }}
{{- end }}
{{- end }}

{{- define "agora.processes" -}}
{{- $pods := list }}
{{- range $component, $_ := .Values.components }}
{{- $set := printf "%s-%s" $.Release.Name $component }}
{{- range include "agora.replicas" (list $ $component) | int | until }}
{{- $pods = append $pods (printf "%s-%d" $set .) }}
{{- if ne $component "financial" }}

[[{{ $component }}]]
{{- else if . }}

[[financial.members]]
{{- else }}

[financial]
approval_rate = {{ $.Values.approvalRate }}
{{- end }}
name = "{{ last $pods }}"
address = "{{ last $pods }}.{{ $set }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}:8443"
{{- end }}
{{- end }}
{{- range $table, $port := dict "listen" 8443 "metrics" 9100 }}

[{{ $table }}]
{{- range $pods }}
{{ . }} = "0.0.0.0:{{ $port }}"
{{- end }}
{{- end }}
{{- end }}

{{- define "agora.settings" -}}
[tls]
ca = "/etc/agora/tls/ca.crt"
cert = "/etc/agora/tls/tls.crt"
key = "/etc/agora/tls/tls.key"
{{- if .Values.publicTlsSecret }}
public_cert = "/etc/agora/public/tls.crt"
public_key = "/etc/agora/public/tls.key"
{{- end }}

[http]
trusted_proxies = {{ toJson .Values.trustedProxies }}
access_log = {{ .Values.accessLog }}
{{ .Values.extraConfig }}
{{- end }}

{{/*
Takes the root context and a component. Covers what that component reads of the cluster file, so that only such
a change restarts it. No server reads the list of frontends, and all learn a group's members from the group.
*/}}
{{- define "agora.checksum" -}}
{{- $root := first . }}
{{- $read := list $root.Values.clusterDomain $root.Values.extraConfig }}
{{- if eq (last .) "financial" }}
{{- $read = append $read (toString $root.Values.approvalRate) }}
{{- else if has (last .) (list "seller" "buyer") }}
{{- $read = concat $read (list (include "agora.keys" $root) (include "agora.settings" $root)) }}
{{- end }}
{{- toJson $read | sha256sum }}
{{- end }}
