{{- /*
A hook for releases whose StatefulSet still has the RollingUpdate strategy. Kubernetes added the field `rollingUpdate`
to it by default, and refuses that field together with OnDelete. Server-side apply cannot remove a field that Helm does
not own, so a Job changes the strategy before Helm changes anything else.
*/}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-storage" (include "cairn.name" .)) }}
{{- if and $installed (ne $installed.spec.updateStrategy.type "OnDelete") }}
{{- $labels := include "cairn.labels" (list . "strategy") }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $rule := dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $installed.metadata.name) "verbs" (list "patch") }}
{{- include "cairn.account" (dict "root" . "component" "strategy" "rules" (list $rule) "annotations" $hook) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "cairn.name" . }}-strategy
  labels: {{- $labels | nindent 4 }}
  annotations: {{ toJson (merge (dict "helm.sh/hook-weight" "1") $hook) }}
spec:
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "cairn.scriptPod" (list . "strategy" "files/set-update-strategy.sh") | nindent 6 }}
{{- end }}
