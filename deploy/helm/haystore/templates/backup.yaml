{{- if .Values.backup.enabled }}
{{- $settings := .Values.backup }}
{{- $script := `set -e; [ -n "$HAY_TOKEN" ] || HAY_TOKEN=$(hay cluster first-token /cluster-key/cluster.key); export HAY_TOKEN; exec "$@"` }}
{{- $c := dict "role" "backup" "resources" $settings.resources }}
{{- include "haystore.add" (list $c "command" "sh" "-c" $script "sh" "hay" "filer" "backup" "--into-volumes" (print "--keep=" $settings.keep)) }}
{{- include "haystore.setEnv" (list $c "HAY_SERVER" (include "haystore.url" .)) }}
{{- include "haystore.add" (list $c "env" (dict "name" "HAY_TOKEN" "valueFrom" (dict "secretKeyRef" (dict "name" $settings.tokenSecret "key" "token" "optional" true)))) }}
{{- include "haystore.withKey" (list . $c) }}
{{- include "haystore.withGatewayCa" (list . $c) -}}
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup, namespace: {{ quote .Release.Namespace }}, labels: {app: haystore}}
spec:
  schedule: {{ quote $settings.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- /* A job that hangs would block all later ones. */}}
      activeDeadlineSeconds: 21600
      template:
        {{- /* Without `app: haystore`, the pod is not scraped and cannot reach the internal ports. */}}
        metadata: {labels: {app: haystore-backup}}
        spec:
          {{- include "haystore.podDefaults" . | nindent 10 }}
          restartPolicy: Never
          {{- $gateway := eq .Values.mode "cluster" | ternary .Values.gateway .Values.server }}
          {{- with $gateway.nodeSelector }}
          nodeSelector: {{ toJson . }}
          {{- end }}
          {{- with $gateway.tolerations }}
          tolerations: {{ toJson . }}
          {{- end }}
          containers:
            - {{ include "haystore.container" (list . $c) | indent 14 | trim }}
          volumes:
            {{- range $c.volumes }}
            - {{ toRawJson . }}
            {{- end }}
{{- end }}
