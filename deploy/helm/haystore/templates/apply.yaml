{{- if (.Values.apply).document }}
{{- $settings := .Values.apply }}
{{- /* With its own name, the document prunes nothing of a store.json that is applied by hand. */}}
{{- $named := set (deepCopy $settings.document) "name" ($settings.document.name | default "helm-chart") }}
{{- /* JSON keeps large numbers out of exponent form. */}}
{{- $document := toPrettyJson $named }}
{{- if hasKey ($settings.files | default dict) "store.json" }}
  {{- fail "apply.files: store.json is the name of the document; choose another" }}
{{- end }}
{{- $data := set (deepCopy ($settings.files | default dict)) "store.json" $document | toJson }}
{{- $configMap := print "apply-" (sha256sum $data | trunc 12) }}

{{- $c := dict "role" "apply" "resources" $settings.resources }}
{{- include "_haystore.asAdministrator" (list . ($settings.tokenSecret | default .Values.backup.tokenSecret) $c) }}
{{- include "_haystore.add" (list $c "command" "sh" "-c" `hay wait --timeout=10m && exec "$@"` "sh" "hay" "apply" "/apply/store.json") }}
{{- if $settings.prune }}{{ include "_haystore.add" (list $c "command" "--prune") }}{{ end }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" "apply" "mountPath" "/apply" "readOnly" true)) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "apply" "configMap" (dict "name" $configMap))) }}
{{- range $variable, $entry := $settings.secretEnv }}
{{- include "_haystore.add" (list $c "env" (dict "name" $variable "valueFrom" (dict "secretKeyRef" $entry))) }}
{{- end }}
{{- range $index, $secret := $settings.secrets }}
{{- /* A Secret's name may be too long for a volume, or contain dots. */}}
{{- $volume := print "secret-" $index }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" $volume "mountPath" (print "/secrets/" $secret) "readOnly" true)) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" $volume "secret" (dict "secretName" $secret "defaultMode" 0440))) }}
{{- end }}
{{- $template := include "_haystore.jobPod" (list . $c) -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $configMap }}, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore-apply}") }}}
data: {{ $data }}
---
{{- /*
This is no hook: with --wait, a hook starts once all pods are ready, and an application may wait for its bucket.
A Job's template cannot change, so the name has its hash. That covers the document, through the ConfigMap's name.
An upgrade deletes the old Job, so a rollback creates and runs it again.
*/}}
apiVersion: batch/v1
kind: Job
metadata: {name: apply-{{ sha256sum $template | trunc 12 }}, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore-apply}") }}}
spec:
  template:
    {{- $template | nindent 4 }}
{{- end }}
