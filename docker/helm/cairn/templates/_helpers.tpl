{{/* What the names of all objects begin with. A StatefulSet with a name of over 52 characters gets no pods. */}}
{{- define "cairn.name" -}}
{{- if gt (len .Release.Name) 44 }}{{ fail "the name of the release may have 44 characters" }}{{ end }}
{{- .Release.Name }}
{{- end }}

{{/* Takes (list $ ROLE). Without a role it selects all pods of the release. */}}
{{- define "cairn.labels" -}}
app.kubernetes.io/name: cairn
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- range rest . }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end }}

{{/* The common fields of all pods. Takes (list $ ROLE). */}}
{{- define "cairn.pod" -}}
{{- $values := (first .).Values }}
{{- $role := get $values (last .) -}}
automountServiceAccountToken: false
{{- /* They would be variables that begin with CAIRN_. */}}
enableServiceLinks: false
terminationGracePeriodSeconds: 70
imagePullSecrets: {{ toJson $values.image.pullSecrets }}
nodeSelector: {{ toJson $role.nodeSelector }}
tolerations: {{ toJson $role.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* A value as it was written. Helm reads YAML numbers as floats, and would print 1000000 as 1e+06. A list gets commas. */}}
{{- define "cairn.text" -}}
{{- if kindIs "slice" . }}
{{- range $index, $item := . }}{{ if $index }},{{ end }}{{ include "cairn.text" $item }}{{ end }}
{{- else if kindIs "map" . }}{{ fail (printf "%s must be a string, a number or a list" (toJson .)) }}
{{- else if kindIs "float64" . }}{{ toJson . }}
{{- else }}{{ toString . }}
{{- end }}
{{- end }}

{{/* The image and the security context of every container. */}}
{{- define "cairn.image" -}}
image: "{{ required "image.repository must name the image" .Values.image.repository }}:{{ include "cairn.text" (.Values.image.tag | default .Chart.AppVersion) }}"
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The common fields of storage and gateway containers. It ends in the list of variables. */}}
{{- define "cairn.container" -}}
{{ include "cairn.image" . }}
envFrom:
  - secretRef: {name: {{ required "existingSecret must name a Secret: there are no default keys" .Values.existingSecret | quote }}}
env:
  {{- /* By name, so that no pod starts without one, makes its own, and prints it. */}}
  {{- range list "CAIRN_CLUSTER_SECRET" "CAIRN_MASTER_KEY" "CAIRN_ROOT_ACCESS_KEY" "CAIRN_ROOT_SECRET_KEY" }}
  - name: {{ . }}
    valueFrom:
      secretKeyRef: {name: {{ $.Values.existingSecret | quote }}, key: {{ . }}}
  {{- end }}
  - name: CAIRN_JOIN
    value: "{{ include "cairn.name" . }}-storage:{{ .Values.ports.rpc }}"
  - name: CAIRN_METRICS
    value: "0.0.0.0:{{ .Values.ports.metrics }}"
  {{- range $name, $value := .Values.env }}
  {{- if not (kindIs "invalid" $value) }}
  - name: {{ $name }}
    value: {{ include "cairn.text" $value | quote }}
  {{- end }}
  {{- end }}
{{- end }}
