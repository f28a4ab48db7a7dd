{{- range $component, $values := .Values.components }}
{{- if $values.storage }}
{{- $labels := include "agora.labels" (list $ $component) | fromYaml }}
---
# Only this release's pods reach a store. Its metrics and probes stay open.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $.Release.Name }}-{{ $component }}
  labels: {{ toJson $labels }}
spec:
  podSelector: {matchLabels: {{ toJson $labels }}}
  policyTypes: [Ingress]
  ingress:
    - from: [podSelector: {matchLabels: {{ omit $labels "app.kubernetes.io/component" | toJson }}}]
      ports: [port: tls]
    - ports: [port: metrics]
{{- end }}
{{- end }}
