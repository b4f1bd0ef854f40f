{{- if eq .Values.mode "cluster" }}
{{- range list "master" "volume-server" "filer" "gateway" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ . }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ include "haystore.selector" . }}}
spec: {maxUnavailable: 1, selector: {matchLabels: {{ include "haystore.selector" . }}}}
{{- end }}
{{- end }}
