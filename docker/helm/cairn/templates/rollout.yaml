{{- /* The pod that replaces outdated storage pods. storage.yaml explains why the StatefulSet must not do that. */}}
{{- $name := printf "%s-rollout" (include "cairn.name" .) }}
{{- $storage := printf "%s-storage" (include "cairn.name" .) }}
{{- $labels := include "cairn.labels" (list . "rollout") }}
{{- $pods := list }}
{{- /* At least one, because a rule without names would cover every pod. */}}
{{- range until (int (max 1 .Values.storage.replicas)) }}{{ $pods = append $pods (printf "%s-%d" $storage .) }}{{ end }}
{{- $rules := list
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $storage) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "resourceNames" $pods "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods/eviction") "resourceNames" $pods "verbs" (list "create"))
}}
{{- include "cairn.account" (dict "root" . "component" "rollout" "rules" $rules) }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: 1
  # No deadline: a rollout takes as long as its storage pods need.
  progressDeadlineSeconds: 2147483647
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations:
        # A change to the storage pods starts a new pod here, which is ready once they are all updated.
        # That makes `helm upgrade --wait` and `kubectl rollout status` wait for them.
        checksum/storage: {{ include (print .Template.BasePath "/storage.yaml") . | sha256sum | quote }}
    spec:
      {{- include "cairn.scriptPod" (list . "rollout" "files/rollout.sh") | nindent 6 }}
          readinessProbe:
            exec: {command: [test, -e, /tmp/complete]}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 1
