{{- $labels := include "agora.labels" (list . "admin") | fromYaml | toJson }}
# An idle pod with the admin certificate and the backups, for `kubectl exec` and `cp`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-admin
  labels: {{ $labels }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      {{- include "agora.pod" (list . "admin") | nindent 6 }}
        {{- if .Values.backup.enabled }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ .Release.Name }}-backups}
        {{- end }}
      terminationGracePeriodSeconds: 1
      containers:
        - command: [sleep, infinity]
          {{- include "agora.container" . | nindent 10 }}
            {{- if .Values.backup.enabled }}
            - {name: backups, mountPath: /backups}
            {{- end }}
