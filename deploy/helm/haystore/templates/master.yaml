{{- if eq .Values.mode "cluster" }}
{{- $c := dict "role" "master" "readiness" "/readyz" }}
{{- include "haystore.clusterRole" (list . $c 7001) }}
{{- include "haystore.add" (list $c "command" (print "--peers=" (include "haystore.masters" .)) (print "--replicas=" .Values.replicas)) }}
{{- with .Values.replicasMin }}
  {{- include "haystore.add" (list $c "command" (print "--replicas-min=" .)) }}
{{- end }}
{{- include "haystore.withErasure" (list . $c) }}
{{- include "haystore.statefulSet" (list . .Values.master $c) }}
{{- end }}
