{{- if .Values.backup.enabled }}
{{- $settings := .Values.backup }}
{{- $c := dict "role" "backup" "resources" $settings.resources }}
{{- include "_haystore.asAdministrator" (list . $settings.tokenSecret $c) }}
{{- include "_haystore.add" (list $c "command" "hay" "filer" "backup" "--into-volumes" (print "--keep=" $settings.keep)) -}}
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore}") }}}
spec:
  schedule: {{ quote $settings.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- /* A job that hangs would block all later ones. */}}
      activeDeadlineSeconds: 21600
      template:
        {{- include "_haystore.jobPod" (list . $c) | nindent 8 }}
{{- end }}
