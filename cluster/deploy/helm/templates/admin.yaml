{{- $labels := include "agora.labels" (list . "admin") | fromYaml | toJson }}
# An idle pod with the admin certificate, for `kubectl exec`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-admin
  labels: {{ $labels }}
spec:
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      {{- include "agora.pod" (list . "admin") | nindent 6 }}
      terminationGracePeriodSeconds: 1
      containers:
        - command: [sleep, infinity]
          {{- include "agora.container" . | nindent 10 }}
