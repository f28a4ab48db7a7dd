apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  cluster.toml: |
    {{- include "agora.keys" . | nindent 4 }}
    {{- include "agora.processes" . | trim | printf "\n%s\n" | nindent 4 }}
    {{- include "agora.settings" . | nindent 4 }}
  {{- (.Files.Glob "files/*").AsConfig | nindent 2 }}
