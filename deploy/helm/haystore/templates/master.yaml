{{- if eq .Values.mode "cluster" }}
{{- $c := dict "role" "master" "readiness" "/readyz" }}
{{- include "_haystore.clusterRole" (list . $c 7001) }}
{{- include "_haystore.add" (list $c "command" (print "--peers=" (include "_haystore.masters" .)) (print "--replicas=" .Values.replicas)) }}
{{- with .Values.replicasMin }}
  {{- include "_haystore.add" (list $c "command" (print "--replicas-min=" .)) }}
{{- end }}
{{- include "_haystore.withErasure" (list . $c) }}
{{- include "_haystore.withTierPeriods" (list . $c) }}
{{- include "_haystore.statefulSet" (list . .Values.master $c) }}
{{- end }}
