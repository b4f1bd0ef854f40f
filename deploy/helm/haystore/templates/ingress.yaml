{{- if .Values.ingress.enabled }}
{{- $ingress := .Values.ingress }}
{{- $nginx := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffering" "off" "proxy-connect-timeout" "2" "proxy-read-timeout" "3600" "proxy-send-timeout" "3600" }}
{{- /* Response headers hold the user metadata. nginx refuses buffer sizes that do not fit each other. */}}
{{- if not (hasKey ($ingress.annotations | default dict) "nginx.ingress.kubernetes.io/proxy-buffer-size") }}
{{- $nginx = merge $nginx (dict "proxy-buffer-size" "16k" "proxy-busy-buffers-size" "32k") }}
{{- end }}
{{- if .Values.gateway.tls.secretName }}{{ $_ := set $nginx "backend-protocol" "HTTPS" }}{{ end }}
{{- $s3Hosts := list }}
{{- if (.Values.s3).enabled }}{{ $s3Hosts = .Values.s3.ingressHosts }}{{ end }}
{{- $annotations := dict }}
{{- range $name, $value := $nginx }}{{ $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $name) $value }}{{ end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gateway
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ (include "_haystore.selector" "gateway")) }}
  annotations:
    {{- mergeOverwrite $annotations $ingress.annotations | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls: [{hosts: {{ prepend $s3Hosts $ingress.host | toJson }}, secretName: {{ quote . }}}]
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: gateway, port: {number: {{ .Values.gateway.service.port }}}}}}]
    {{- range $s3Hosts }}
    - host: {{ quote . }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: s3, port: {name: s3}}}}]
    {{- end }}
{{- end }}
