{{- if .Values.ingress.enabled }}
{{- $ingress := .Values.ingress }}
{{- $nginx := dict "proxy-body-size" "0" "proxy-request-buffering" "off" "proxy-buffering" "off" "proxy-read-timeout" "3600" "proxy-send-timeout" "3600" }}
{{- if .Values.gateway.tls.secretName }}{{ $_ := set $nginx "backend-protocol" "HTTPS" }}{{ end }}
{{- $annotations := dict }}
{{- range $name, $value := $nginx }}{{ $_ := set $annotations (print "nginx.ingress.kubernetes.io/" $name) $value }}{{ end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gateway
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "haystore.selector" "gateway" }}
  annotations:
    {{- mergeOverwrite $annotations $ingress.annotations | toYaml | nindent 4 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecretName }}
  tls: [{hosts: [{{ quote $ingress.host }}], secretName: {{ quote . }}}]
  {{- end }}
  rules:
    - host: {{ quote $ingress.host }}
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: gateway, port: {number: {{ .Values.gateway.service.port }}}}}}]
{{- end }}
