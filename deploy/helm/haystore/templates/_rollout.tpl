{{/* The protocol number of this release's servers. Servers with different numbers refuse each other. */}}
{{- define "_haystore.protocol" -}}
1
{{- end }}

{{/* The existing pods of a role's StatefulSet, or of all of them if ROLE is empty, as JSON. Takes (list $ ROLE). */}}
{{- define "_haystore.statefulPods" -}}
{{- $pods := list }}
{{- range (lookup "v1" "Pod" (first .).Release.Namespace "").items }}
  {{- $labels := .metadata.labels | default dict }}
  {{- $role := get $labels "role" }}
  {{- if and (eq (get $labels "app") "haystore") (ne $role "gateway") (has (last $) (list "" $role)) }}
    {{- $annotations := .metadata.annotations | default dict }}
    {{- $pod := dict "name" .metadata.name "isReady" false }}
    {{- $_ := set $pod "protocol" (get $annotations "haystore/protocol") }}
    {{- $_ := set $pod "template" (get $annotations "haystore/template") }}
    {{- if not .metadata.deletionTimestamp }}
      {{- range (.status).conditions }}
        {{- if eq .type "Ready" }}{{ $_ := set $pod "isReady" (eq .status "True") }}{{ end }}
      {{- end }}
    {{- end }}
    {{- $pods = append $pods $pod }}
  {{- end }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{/*
Refuses a rollout that would stop a working pod while another is down. Takes (list $ ROLE REPLICAS TEMPLATE_HASH).

The controller replaces pods from the highest number down. With podManagementPolicy Parallel it waits for the pods that
it has passed, but ignores those with lower numbers. A rollout that is stuck at its first pod can thus still be corrected.
*/}}
{{- define "_haystore.checkRollout" -}}
{{- $root := first . }}
{{- $role := index . 1 }}
{{- $readyPods := dict }}
{{- range include "_haystore.statefulPods" (list $root $role) | fromJsonArray }}
  {{- /* checks.yaml demands a joint restart for pods with another protocol number. */}}
  {{- if and .isReady (eq .protocol (include "_haystore.protocol" $root)) }}{{ $_ := set $readyPods .name . }}{{ end }}
{{- end }}
{{- $down := "" }}
{{- range until (index . 2 | int) }}
  {{- $name := printf "%s-%d" $role . }}
  {{- $pod := get $readyPods $name }}
  {{- if not $pod }}
    {{- $down = $name }}
  {{- else if and $down (ne $pod.template (last $)) }}
    {{- fail (printf "the pod %s is not ready, and this upgrade would stop %s too; repeat it once %s is ready. If that pod needs the new values, add --set updateStrategy=OnDelete, and then run: kubectl -n %s delete pod %s" $down $name $down $root.Release.Namespace $down) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* Refuses to roll from one protocol number to another. Takes $. */}}
{{- define "_haystore.checkProtocol" -}}
{{- $protocol := include "_haystore.protocol" . }}
{{- $namespace := .Release.Namespace }}
{{- range include "_haystore.statefulPods" (list . "") | fromJsonArray }}
  {{- if ne .protocol $protocol }}
    {{- fail (printf "the pod %s has the protocol number %s, and this release has %s, so all servers must restart together; stop them with `kubectl -n %s scale statefulset -l app=haystore --replicas=0`, and repeat this upgrade once their pods are gone (Helm 4 needs --force-conflicts)" .name (.protocol | default "none (0.4.0 or earlier)") $protocol $namespace) }}
  {{- end }}
{{- end }}
{{- end }}
