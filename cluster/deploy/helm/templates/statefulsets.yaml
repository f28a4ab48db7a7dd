{{- range $component, $values := .Values.components }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $labels := include "agora.labels" (list $ $component) | fromYaml | toJson }}
{{- $public := and $values.serviceType $.Values.publicTlsSecret }}
{{- $strategy := dict "type" "RollingUpdate" }}
{{- if $values.storage }}
{{- /* See rollout.yaml. The null clears what the API server filled in for a RollingUpdate. */}}
{{- $strategy = dict "type" "OnDelete" "rollingUpdate" nil }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: {{ include "agora.replicas" (list $ $component) }}
  # No node is ready without a quorum, so all must start at once.
  podManagementPolicy: Parallel
  updateStrategy: {{ toJson $strategy }}
  minReadySeconds: {{ $.Values.minReadySeconds | default 30 }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/config: {{ include "agora.checksum" (list $ $component) | quote }}
        kubectl.kubernetes.io/default-container: agora
        prometheus.io/scrape: "true"
        prometheus.io/port: "9100"
    spec:
      {{- include "agora.pod" (list $ $component) | nindent 6 }}
        {{- if $public }}
        - name: public
          secret: {secretName: {{ $public }}, defaultMode: 0440}
        {{- end }}
      affinity:
        podAntiAffinity:
          {{- if and $values.storage $.Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ $.Values.antiAffinity.topologyKey }}
              labelSelector: {matchLabels: {{ $labels }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ $.Values.antiAffinity.topologyKey }}
                labelSelector: {matchLabels: {{ $labels }}}
          {{- end }}
      initContainers:
        - name: gate
          command: [sh, gate.sh]
          {{- include "agora.image" $ | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: RESTORING
              valueFrom: {configMapKeyRef: {name: {{ $.Release.Name }}-restore, key: restoring, optional: true}}
          volumeMounts:
            - {name: config, mountPath: /etc/agora/config, readOnly: true}
            {{- if $values.storage }}
            - {name: data, mountPath: /var/lib/agora}
            {{- end }}
          resources: {{ toJson $values.resources }}
      containers:
        - command: [agora, serve, $(POD_NAME), --config, cluster.toml]
          {{- include "agora.container" $ | nindent 10 }}
            {{- if $values.storage }}
            - {name: data, mountPath: /var/lib/agora}
            {{- end }}
            {{- if $public }}
            - {name: public, mountPath: /etc/agora/public, readOnly: true}
            {{- end }}
          resources: {{ toJson $values.resources }}
          {{- if $values.serviceType }}
          # Keep serving until the Service has stopped routing here.
          lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
          {{- end }}
          ports:
            - {name: tls, containerPort: 8443}
            - {name: metrics, containerPort: 9100}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
  {{- with $values.storage }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "agora.claim" (list $ .) | nindent 8 }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
{{- end }}
