{{- if .Values.backup.enabled }}
{{- $labels := include "agora.labels" (list . "backup") | fromYaml | toJson }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-backups
  labels: {{ $labels }}
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "agora.claim" (list . .Values.backup.storage) | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{ $labels }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A stuck job would block all later ones.
      activeDeadlineSeconds: 7200
      template:
        metadata: {labels: {{ $labels }}}
        spec:
          {{- include "agora.pod" (list . "admin") | nindent 10 }}
            - name: backups
              persistentVolumeClaim: {claimName: {{ .Release.Name }}-backups}
          # The admin pod mounts the volume too, and only one machine can.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector: {matchLabels: {{ include "agora.labels" (list . "admin") | fromYaml | toJson }}}
          restartPolicy: Never
          containers:
            - command: [agora, backup, /backups, --keep, {{ int .Values.backup.keep | quote }}, --config, cluster.toml]
              {{- include "agora.container" . | nindent 14 }}
                - {name: backups, mountPath: /backups}
{{- end }}
