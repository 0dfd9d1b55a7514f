{{- /* `helm upgrade --reuse-values` leaves out values that the installed chart did not have, so the defaults are here. */}}
{{- $backup := .Values.backup | default dict }}
{{- if or $backup.schedule $backup.destination $backup.existingClaim }}
{{- $labels := include "cairn.labels" (list . "backup") }}
{{- $secret := required "backup.existingSecret must name a Secret with the entry backup.key" $backup.existingSecret }}
{{- if eq (empty $backup.destination) (empty $backup.existingClaim) }}{{ fail "set either backup.destination or backup.existingClaim" }}{{ end }}
{{- if and $backup.destination (not (hasPrefix "s3://" $backup.destination)) }}
{{- fail "backup.destination must be s3://BUCKET/PREFIX; for a volume, set backup.existingClaim" }}
{{- end }}
{{- if and .Values.gateway.tlsSecret (not $backup.endpoint) }}
{{- fail "with gateway.tlsSecret, backup.endpoint must be an https URL that the certificate covers" }}
{{- end -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "cairn.name" . }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ required "backup.schedule must be a cron schedule" $backup.schedule | quote }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          {{- include "cairn.pod" (list . "backup") | nindent 10 }}
          restartPolicy: Never
          {{- /* Each step starts only if the one before it has succeeded. */}}
          {{- $repository := $backup.destination | default "/backup" }}
          {{- $steps := dict "containers" (list "backup" $repository) }}
          {{- with $backup.prune }}
          {{- $steps = dict "initContainers" $steps.containers "containers" (concat (list "backup" "prune" $repository) .) }}
          {{- end }}
          {{- range $field, $arguments := $steps }}
          {{ $field }}:
            - name: {{ eq (index $arguments 1) "prune" | ternary "prune" "backup" }}
              {{- include "cairn.image" $ | nindent 14 }}
              args:
                {{- range $arguments }}
                - {{ include "cairn.text" . | quote }}
                {{- end }}
              env:
                - name: CAIRN_ENDPOINT
                  value: {{ $backup.endpoint | default (printf "http://%s-s3:%v" (include "cairn.name" $) $.Values.ports.s3) | quote }}
                - name: CAIRN_BACKUP_KEY_FILE
                  value: /secret/backup.key
                {{- range list "CAIRN_ROOT_ACCESS_KEY" "CAIRN_ROOT_SECRET_KEY" }}
                - name: {{ . }}
                  valueFrom:
                    secretKeyRef: {name: {{ $.Values.existingSecret | quote }}, key: {{ . }}}
                {{- end }}
                {{- if $backup.destination }}
                - name: CAIRN_BACKUP_ENDPOINT
                  value: {{ required "backup.s3Endpoint must be the URL of the destination's store" $backup.s3Endpoint | quote }}
                {{- range list "CAIRN_BACKUP_ACCESS_KEY" "CAIRN_BACKUP_SECRET_KEY" }}
                - name: {{ . }}
                  valueFrom:
                    secretKeyRef: {name: {{ quote $secret }}, key: {{ . }}}
                {{- end }}
                {{- end }}
                {{- range $name, $value := $backup.env }}
                - name: {{ $name }}
                  value: {{ include "cairn.text" $value | quote }}
                {{- end }}
              resources: {{ toJson ($backup.resources | default dict) }}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                - {name: secret, mountPath: /secret, readOnly: true}
                {{- if $backup.existingClaim }}
                - {name: repository, mountPath: /backup}
                {{- end }}
          {{- end }}
          volumes:
            - {name: tmp, emptyDir: {}}
            - name: secret
              secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
            {{- with $backup.existingClaim }}
            - name: repository
              persistentVolumeClaim: {claimName: {{ quote . }}}
            {{- end }}
{{- end }}
