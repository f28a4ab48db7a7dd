{{- range $component, $values := .Values.components }}
{{- $name := printf "%s-%s" $.Release.Name $component }}
{{- $labels := include "agora.labels" (list $ $component) | fromYaml | toJson }}
{{- $public := and $values.serviceType $.Values.publicTlsSecret }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $values.replicas }}
  # Bootstrap needs all nodes at once. Updates still roll one by one.
  podManagementPolicy: Parallel
  # Peers may have a replaced pod's old address in their DNS cache for this long.
  minReadySeconds: 30
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations:
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") $ | sha256sum | quote }}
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
