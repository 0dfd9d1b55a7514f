{{/* A ServiceAccount with its Role. Takes a dict of root, component, rules and, optionally, annotations. */}}
{{- define "cairn.account" -}}
{{- $name := printf "%s-%s" (include "cairn.name" .root) .component }}
{{- $metadata := dict "name" $name "labels" (include "cairn.labels" (list .root .component) | fromYaml) }}
{{- with .annotations }}{{ $_ := set $metadata "annotations" . }}{{ end -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{ toJson $metadata }}
rules: {{ toJson .rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{ toJson $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .root.Release.Namespace }}}
{{- end }}

{{/*
The spec of a pod that runs a script under the component's account, on the gateways' machines, without Cairn's secrets.
Takes (list $ COMPONENT FILE). It ends in the container's fields.
*/}}
{{- define "cairn.scriptPod" -}}
{{- $root := first . }}
{{- $name := include "cairn.name" $root -}}
{{ include "cairn.pod" (list $root "gateway" (printf "%s-%s" $name (index . 1))) }}
volumes:
  - {name: tmp, emptyDir: {}}
containers:
  - name: {{ index . 1 }}
    {{- include "cairn.image" $root | nindent 4 }}
    command:
      - sh
      - -c
      - |
        {{- print ($root.Files.Get "files/api.sh") "\n" ($root.Files.Get (last .)) | trim | nindent 8 }}
    env:
      - {name: NAMESPACE, value: {{ quote $root.Release.Namespace }}}
      - {name: STATEFULSET, value: {{ $name }}-storage}
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {cpu: 500m, memory: 128Mi}
    volumeMounts:
      - {name: tmp, mountPath: /tmp}
{{- end }}
