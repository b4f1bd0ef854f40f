{{- if (.Values.s3).enabled }}
{{- $service := .Values.s3.service -}}
apiVersion: v1
kind: Service
metadata:
  name: s3
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ (include "_haystore.selector" "gateway")) }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- with $service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector: {{ include "_haystore.selector" (eq .Values.mode "cluster" | ternary "gateway" "server") }}
  ports: [{name: s3, port: {{ $service.port }}, targetPort: 8333}]
{{- end }}
