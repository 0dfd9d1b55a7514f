{{- $labels := include "cairn.labels" (list . "gateway") }}
{{- $tls := .Values.gateway.tlsSecret }}
{{- $state := .Values.state | default "" }}
{{- if not (kindIs "string" $state) }}{{ fail "state must be the text of a TOML file: use --set-file state=FILE" }}{{ end }}
{{- $scheme := empty $tls | ternary "HTTP" "HTTPS" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "cairn.name" . }}-s3
  labels: {{- $labels | nindent 4 }}
spec:
  type: {{ .Values.gateway.serviceType }}
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: s3, port: {{ .Values.ports.s3 }}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-gateway-env
  labels: {{- $labels | nindent 4 }}
data: {{ include "cairn.gatewayEnv" . }}
{{- if $state }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "cairn.name" . }}-state
  labels: {{- $labels | nindent 4 }}
data:
  state.toml: {{ toJson $state }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "cairn.name" . }}-gateway
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      {{- if $state }}
      annotations:
        # The file is applied only at startup, so a change must replace the pods.
        checksum/state: {{ sha256sum $state | quote }}
      {{- end }}
    spec:
      {{- include "cairn.pod" (list . "gateway") | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $labels | nindent 14 }}
      containers:
        - name: cairn
          {{- include "cairn.container" (list . "gateway") | nindent 10 }}
          args:
            - gateway
            - --listen=0.0.0.0:{{ .Values.ports.s3 }}
            {{- if $tls }}
            - --tls-certificate=/tls/tls.crt
            - --tls-key=/tls/tls.key
            {{- end }}
            {{- if $state }}
            - --apply=/etc/cairn/state.toml
            {{- end }}
          ports:
            - {name: s3, containerPort: {{ .Values.ports.s3 }}}
            - {name: metrics, containerPort: {{ .Values.ports.metrics }}}
          startupProbe:
            httpGet: {port: s3, path: /_cairn/health/live, scheme: {{ $scheme }}}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {port: s3, path: /_cairn/health/live, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {port: s3, path: /_cairn/health/ready, scheme: {{ $scheme }}}
            timeoutSeconds: 5
          lifecycle:
            # The Service sends connections for a moment after a pod was told to end.
            preStop:
              exec: {command: [sleep, "5"]}
          resources: {{ toJson .Values.gateway.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if $tls }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if $state }}
            - {name: state, mountPath: /etc/cairn, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $tls }}
        - name: tls
          secret: {secretName: {{ quote $tls }}, defaultMode: 0440}
        {{- end }}
        {{- if $state }}
        - name: state
          configMap: {name: {{ include "cairn.name" . }}-state}
        {{- end }}
