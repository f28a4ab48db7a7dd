{{- range $component, $values := .Values.components }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $labels := include "agora.labels" (list $ $component) | fromYaml | toJson }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - {name: tls, port: 8443}
    - {name: metrics, port: 9100}
{{- with $values.serviceType }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels: {{ $labels }}
spec:
  type: {{ . }}
  {{- if ne . "ClusterIP" }}
  # Keeps the client's address, on which the rate limits depend.
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{ $labels }}
  ports:
    - {name: https, port: 443, targetPort: tls}
{{- end }}
{{- end }}
