{{- $settings := .Values.gateway }}
{{- $selector := include "_haystore.selector" "gateway" }}
{{- $isCluster := eq .Values.mode "cluster" -}}
apiVersion: v1
kind: Service
metadata:
  name: gateway
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ $selector) }}
  {{- with $settings.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $settings.service.type }}
  {{- with $settings.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector: {{ include "_haystore.selector" (ternary "gateway" "server" $isCluster) }}
  {{- /*
  The ports are unnamed, as in earlier manifests. While a port is being renamed, kube-proxy finds no endpoints
  for it and refuses connections.
  */}}
  ports: [{port: {{ $settings.service.port }}, targetPort: 8080}]
{{- if $isCluster }}
{{- /* Plain /readyz fails on all gateways together while the filers elect a leader. */}}
{{- $c := dict "role" "gateway" "readiness" "/readyz?for=traffic" }}
{{- include "_haystore.clusterRole" (list . $c 8080) }}
{{- include "_haystore.add" (list $c "command" (print "--masters=" (include "_haystore.masters" .)) (print "--filers=" (include "_haystore.filers" .)) "--spill-dir=/spill") }}
{{- include "_haystore.mountScratch" (list $c "spill") }}
{{- include "_haystore.withHttps" (list . $c) }}
{{- include "_haystore.withCors" (list . $c) }}
{{- include "_haystore.withProxies" (list . $c) }}
{{- include "_haystore.withS3" (list . $c) }}
{{- include "_haystore.withOidc" (list . $c) }}
{{- include "_haystore.withMasterKey" (list . $c) }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gateway, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ $selector) }}}
spec:
  {{- if not $settings.autoscaling.enabled }}
  replicas: {{ $settings.replicas }}
  {{- end }}
  minReadySeconds: 5
  strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 0, maxSurge: 1}}
  selector: {matchLabels: {{ $selector }}}
  template:
    {{- include "_haystore.pod" (list . $settings $c) | nindent 4 }}
{{- if $settings.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: gateway, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ $selector) }}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: gateway}
  minReplicas: {{ $settings.autoscaling.minReplicas }}
  maxReplicas: {{ $settings.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ $settings.autoscaling.targetCpuPercent }}}}
{{- end }}
{{- end }}
