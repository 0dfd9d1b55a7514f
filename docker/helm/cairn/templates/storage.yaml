{{- $name := printf "%s-storage" (include "cairn.name" .) }}
{{- $labels := include "cairn.labels" (list . "storage") }}
{{- $disks := until (int .Values.storage.disks) -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # No node is ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: rpc, port: {{ .Values.ports.rpc }}}
---
# Outside the pods' template, so that adding a node restarts no other.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
data:
  replicas: {{ .Values.storage.replicas | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.storage.replicas }}
  # One after the other, the first would wait for a majority for ever.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate deletes a pod even if one with a lower ordinal is down, and ignores the disruption
  # budget. The pod of rollout.yaml replaces them instead.
  updateStrategy: {type: OnDelete}
  minReadySeconds: 30
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "cairn.pod" (list . "storage") | nindent 6 }}
      {{- with .Values.storage.topologyKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ . }}
              labelSelector:
                matchLabels: {{- $labels | nindent 18 }}
      {{- end }}
      containers:
        - name: cairn
          {{- include "cairn.container" (list . "storage") | nindent 10 }}
            - name: CAIRN_BOOTSTRAP_EXPECT
              valueFrom:
                configMapKeyRef: {name: {{ $name }}, key: replicas}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
          args:
            - storage
            - --rpc=0.0.0.0:{{ .Values.ports.rpc }}
            - --advertise=$(POD_IP):{{ .Values.ports.rpc }}
            {{- range $disks }}
            - /disks/{{ . }}
            {{- end }}
          ports:
            - {name: rpc, containerPort: {{ .Values.ports.rpc }}}
            - {name: metrics, containerPort: {{ .Values.ports.metrics }}}
          startupProbe:
            tcpSocket: {port: rpc}
            failureThreshold: 180
          # Not by health, which needs a majority: no restart brings that back.
          livenessProbe:
            tcpSocket: {port: rpc}
            timeoutSeconds: 5
            failureThreshold: 6
          # A rollout or an eviction takes the next node only once this one has applied what it missed.
          readinessProbe:
            httpGet: {port: rpc, path: "/v1/health?caught-up"}
            timeoutSeconds: 5
          resources: {{ toJson .Values.storage.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- range $disks }}
            - {name: disk{{ . }}, mountPath: /disks/{{ . }}}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    {{- range $disks }}
    - metadata:
        name: disk{{ . }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ include "cairn.text" $.Values.storage.size | quote }}}
    {{- end }}
