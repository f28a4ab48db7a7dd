{{- $name := printf "%s-rollout" .Release.Name }}
{{- $labels := include "agora.labels" (list . "rollout") | fromYaml | toJson }}
{{- $groups := list "customer" "product" "financial" }}
{{- $sets := list }}
{{- $pods := list }}
{{- range $group := $groups }}
{{- $sets = append $sets (printf "%s-%s" $.Release.Name $group) }}
{{- range until 9 }}{{ $pods = append $pods (printf "%s-%d" (last $sets) .) }}{{ end }}
{{- end }}
# Updates the groups' pods. The StatefulSet controller would delete one even while others are unready.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/script: {{ .Files.Get "files/rollout.sh" | sha256sum | quote }}
    spec:
      {{- include "agora.podSecurity" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      volumes:
        - name: config
          configMap: {name: {{ .Release.Name }}}
      containers:
        - name: rollout
          command: {{ concat (list "bash" "rollout.sh" .Release.Name) $groups | toJson }}
          {{- include "agora.image" . | nindent 10 }}
          resources: {requests: {cpu: 50m, memory: 32Mi}}
          volumeMounts:
            - {name: config, mountPath: /etc/agora/config, readOnly: true}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: {{ toJson $sets }}}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
