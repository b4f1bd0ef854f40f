{{- if ne .Values.mode "single" }}
{{- range eq .Values.mode "cluster" | ternary (list "master" "volume-server" "filer" "gateway") (list "server") }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ . }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ (include "_haystore.selector" .)) }}}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ include "_haystore.selector" . }}}}
{{- end }}
{{- end }}
