{{- if gt (len .Release.Name) 40 }}{{ fail "the release name may have 40 characters at most" }}{{ end }}
{{- $pods := list }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  cluster.toml: |
    cluster = "{{ .Release.Name }}"
    data = "/var/lib/agora"
    accounts.min_password_length = {{ int .Values.minPasswordLength }}
    {{- range $component, $values := .Values.components }}
    {{- $most := get (dict "customer" 9 "product" 9 "financial" 1 "seller" 99 "buyer" 99) $component }}
    {{- if not $most }}{{ fail (printf "there is no component %s" $component) }}{{ end }}
    {{- if or (lt (int $values.replicas) 1) (gt (int $values.replicas) $most) }}
    {{- fail (printf "components.%s.replicas must be 1 to %d" $component $most) }}
    {{- end }}
    {{- $set := printf "%s-%s" $.Release.Name $component }}
    {{- range until (int $values.replicas) }}
    {{- $pods = append $pods (printf "%s-%d" $set .) }}
    {{- if eq $component "financial" }}

    [financial]
    approval_rate = {{ $.Values.approvalRate }}
    {{- else }}

    [[{{ $component }}]]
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
    {{- .Values.extraConfig | nindent 4 }}
