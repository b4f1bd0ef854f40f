{{- if .Values.networkPolicy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: haystore, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore}") }}}
spec:
  podSelector: {matchLabels: {app: haystore}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: haystore}}}]
    - ports: [{port: 8080}{{ if (.Values.s3).enabled }}, {port: 8333}{{ end }}]
      {{- with .Values.networkPolicy.httpFrom }}
      from: {{ append . (dict "podSelector" (dict "matchLabels" (dict "app" "haystore-backup"))) | toJson }}
      {{- end }}
    {{- if (.Values.csi).enabled }}
    - ports: [{port: 8080}]
      from:
        - podSelector: {matchLabels: {app: haystore-csi}}
        - podSelector: {matchLabels: {app: haystore-csi, role: mounter}}
          namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote .Values.csi.namespace }}}}
    {{- end }}
    {{- if (.Values.apply).document }}
    - ports: [{port: 8080}]
      from: [{podSelector: {matchLabels: {app: haystore-apply}}}]
    {{- end }}
    {{- if .Values.mirrors }}
    - ports: [{port: 8080}]
      from: [{podSelector: {matchLabels: {app: haystore-mirror}}}]
    {{- end }}
    - ports: [{port: 7100}]
      {{- with .Values.networkPolicy.operationsFrom }}
      from: {{ toJson . }}
      {{- end }}
{{- if .Values.mirrors }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: mirrors, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore-mirror}") }}}
spec:
  podSelector: {matchLabels: {app: haystore-mirror}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7100}]
      {{- with .Values.networkPolicy.operationsFrom }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}
{{- end }}
