{{- if .Values.internalTls.issuer.name }}
{{- $roles := list "master" "volume-server" "filer" "gateway" }}
{{- range eq .Values.mode "cluster" | ternary $roles (list "server") }}
{{- $name := print (include "_haystore.tlsSecretPrefix" $) "-" . }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: {{ quote $name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{app: haystore}") }}}
spec:
  secretName: {{ quote $name }}
  dnsNames: [{{ eq . "server" | ternary $roles (list .) | join ".haystore.internal, " }}.haystore.internal]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  issuerRef: {{ toJson $.Values.internalTls.issuer }}
{{- end }}
{{- end }}
