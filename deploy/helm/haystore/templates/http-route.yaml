{{- if (.Values.httpRoute).enabled }}
{{- $route := .Values.httpRoute }}
{{- $tls := .Values.gateway.tls }}
{{- range list "parentRefs" "hostnames" }}
  {{- if not (get $route .) }}{{ fail (printf "httpRoute.%s: must be set if httpRoute.enabled is true" .) }}{{ end }}
{{- end }}
{{- if and $tls.secretName $tls.caKey (not $route.caConfigMap) }}
  {{- fail "httpRoute.caConfigMap: the Gateway needs the CA of gateway.tls; name a ConfigMap with the entry ca.crt" }}
{{- end }}
{{- $backends := dict "gateway" (dict "hostnames" $route.hostnames "port" .Values.gateway.service.port) }}
{{- with $route.s3Hostnames }}
  {{- if not ($.Values.s3).enabled }}{{ fail "httpRoute.s3Hostnames: needs s3.enabled" }}{{ end }}
  {{- $_ := set $backends "s3" (dict "hostnames" . "port" $.Values.s3.service.port) }}
{{- end }}
{{- range $service, $backend := $backends }}
---
{{- /* The API's defaults are written out, so that Argo CD finds no difference. */}}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ $service }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ (include "_haystore.selector" "gateway")) }}
  {{- with $route.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  parentRefs:
    {{- range $route.parentRefs }}
    - {{ mergeOverwrite (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") . | toJson }}
    {{- end }}
  hostnames: {{ toJson $backend.hostnames }}
  rules:
    - matches: [{path: {type: PathPrefix, value: /}}]
      backendRefs: [{group: "", kind: Service, name: {{ $service }}, port: {{ $backend.port }}, weight: 1}]
      {{- with dig "requestTimeout" "0s" $route }}
      timeouts: {request: {{ quote . }}}
      {{- end }}
{{- if $tls.secretName }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: {{ $service }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ (include "_haystore.selector" "gateway")) }}}
spec:
  targetRefs: [{group: "", kind: Service, name: {{ $service }}}]
  validation:
    hostname: {{ include "_haystore.serverName" $ | quote }}
    {{- with $route.caConfigMap }}
    caCertificateRefs: [{group: "", kind: ConfigMap, name: {{ quote . }}}]
    {{- else }}
    wellKnownCACertificates: System
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
