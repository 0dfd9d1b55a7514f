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

{{/* The common fields of all pods. Takes (list $ ROLE), or (list $ ROLE ACCOUNT) for one that calls the Kubernetes API. */}}
{{- define "cairn.pod" -}}
{{- $values := (first .).Values }}
{{- $role := get $values (index . 1) }}
{{- if eq (len .) 3 -}}
serviceAccountName: {{ last . }}
automountServiceAccountToken: true
{{- else -}}
automountServiceAccountToken: false
{{- end }}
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

{{/*
The entries of `env` that only gateways use, as JSON. Storage pods get them from a ConfigMap, so that a change restarts
none. They cannot do without them: every process validates all settings, and related ones may be in the Secret.
A value with a $(REFERENCE) is left out, because Kubernetes does not expand those in a ConfigMap.
*/}}
{{- define "cairn.gatewayEnv" -}}
{{- $names := .Files.Lines "files/gateway-settings.txt" }}
{{- $entries := dict }}
{{- range $name, $value := .Values.env }}
{{- if and (has $name $names) (not (kindIs "invalid" $value)) }}
{{- $text := include "cairn.text" $value }}
{{- if not (contains "$(" $text) }}{{ $_ := set $entries $name $text }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $entries }}
{{- end }}

{{/* The common fields of storage and gateway containers. Takes (list $ ROLE). It ends in the list of variables. */}}
{{- define "cairn.container" -}}
{{- $root := first . }}
{{- $values := $root.Values }}
{{- $inConfigMap := dict -}}
{{ include "cairn.image" $root }}
envFrom:
  - secretRef: {name: {{ required "existingSecret must name a Secret: there are no default keys" $values.existingSecret | quote }}}
  {{- if eq (last .) "storage" }}
  {{- $inConfigMap = include "cairn.gatewayEnv" $root | fromJson }}
  - configMapRef: {name: {{ include "cairn.name" $root }}-gateway-env}
  {{- end }}
env:
  {{- /* By name, so that no pod starts without one, makes its own, and prints it. */}}
  {{- range list "CAIRN_CLUSTER_SECRET" "CAIRN_MASTER_KEY" "CAIRN_ROOT_ACCESS_KEY" "CAIRN_ROOT_SECRET_KEY" }}
  - name: {{ . }}
    valueFrom:
      secretKeyRef: {name: {{ $values.existingSecret | quote }}, key: {{ . }}}
  {{- end }}
  - name: CAIRN_JOIN
    value: "{{ include "cairn.name" $root }}-storage:{{ $values.ports.rpc }}"
  - name: CAIRN_METRICS
    value: "0.0.0.0:{{ $values.ports.metrics }}"
  {{- range $name, $value := $values.env }}
  {{- if not (or (kindIs "invalid" $value) (hasKey $inConfigMap $name)) }}
  - name: {{ $name }}
    value: {{ include "cairn.text" $value | quote }}
  {{- end }}
  {{- end }}
{{- end }}
