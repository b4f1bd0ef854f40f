{{- /* Only a string is a template, because objects such as alerting rules have braces of their own. */}}
{{- range .Values.extraObjects }}
---
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ toRawJson . }}{{ end }}
{{- end }}
