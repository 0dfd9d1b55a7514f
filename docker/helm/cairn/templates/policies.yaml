{{- range list "storage" "gateway" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "cairn.name" $ }}-{{ . }}
  labels: {{- include "cairn.labels" (list $ .) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "cairn.labels" (list $ .) | nindent 6 }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- $labels := include "cairn.labels" (list .) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "cairn.name" . }}
  labels: {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- $labels | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: {{ .Values.ports.rpc }}, protocol: TCP}
        # For CAIRN_RPC_HTTP=3.
        - {port: {{ .Values.ports.rpc }}, protocol: UDP}
      from:
        - podSelector:
            matchLabels: {{- $labels | nindent 14 }}
    - ports:
        - {port: {{ .Values.ports.s3 }}, protocol: TCP}
      from: {{ toJson .Values.networkPolicy.s3From }}
    {{- if (.Values.backup).schedule }}
    - ports:
        - {port: {{ .Values.ports.s3 }}, protocol: TCP}
      from:
        - podSelector:
            matchLabels: {{- include "cairn.labels" (list . "backup") | nindent 14 }}
    {{- end }}
    {{- with .Values.networkPolicy.metricsFrom }}
    - ports:
        - {port: {{ $.Values.ports.metrics }}, protocol: TCP}
      from: {{ toJson . }}
    {{- end }}
{{- end }}
