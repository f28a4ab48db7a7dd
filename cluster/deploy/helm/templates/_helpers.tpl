{{/* Templates with a list take the root context and a component. */}}

{{- define "agora.labels" -}}
app.kubernetes.io/name: agora
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "agora.replicas" -}}
{{- $replicas := (get (first .).Values.components (last .)).replicas }}
{{- if and (eq (last .) "financial") (kindIs "invalid" $replicas) }}
{{- $replicas = include "agora.installedReplicas" . | int | default 3 }}
{{- end }}
{{- int $replicas }}
{{- end }}

{{/* Takes the root context. */}}
{{- define "agora.installedFile" -}}
{{- lookup "v1" "ConfigMap" .Release.Namespace .Release.Name | dig "data" "cluster.toml" "" }}
{{- end }}

{{/* The count in the installed cluster file: 0 before the installation, and under `helm template`. */}}
{{- define "agora.installedReplicas" -}}
{{- $release := (first .).Release }}
{{- $file := include "agora.installedFile" (first .) }}
{{- regexFindAll (printf "(?m)^name = \"%s-%s-[0-9]+\"$" $release.Name (last .)) $file -1 | len }}
{{- end }}

{{- define "agora.podSecurity" -}}
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "agora.pod" -}}
{{- $root := first . -}}
{{ include "agora.podSecurity" $root }}
automountServiceAccountToken: false
volumes:
  - name: config
    configMap: {name: {{ $root.Release.Name }}}
  - name: tls
    secret: {secretName: {{ $root.Release.Name }}-{{ last . }}-tls, defaultMode: 0440}
  - name: tmp
    emptyDir: {}
{{- end }}

{{- define "agora.image" -}}
image: {{ .Values.image | quote }}
workingDir: /etc/agora/config
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "agora.container" -}}
name: agora
{{ include "agora.image" . }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  {{- range $name, $value := .Values.env }}
  - {name: {{ quote $name }}, value: {{ quote $value }}}
  {{- end }}
volumeMounts:
  - {name: config, mountPath: /etc/agora/config, readOnly: true}
  - {name: tls, mountPath: /etc/agora/tls, readOnly: true}
  - {name: tmp, mountPath: /tmp}
{{- end }}

{{/* Takes a size. The API server rewrites sizes, such as 1.5Gi to 1536Mi, so only their bytes compare. */}}
{{- define "agora.bytes" -}}
{{- $factors := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- $unit := regexFind "[kKMGT]i?$" (toString .) }}
{{- mulf (toString . | trimSuffix $unit) (get $factors $unit | default 1) | int64 }}
{{- end }}

{{/* Takes the root context and a size. */}}
{{- define "agora.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ last . }}}}
{{- with (first .).Values.storageClassName }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}
