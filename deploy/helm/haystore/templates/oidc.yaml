{{- define "haystore.oidcRules" -}}
{{- $rules := list }}
{{- range .rules }}{{ $rules = append $rules (merge (dict "issuer" $.issuer) .) }}{{ end }}
{{- toToml (dict "rule" $rules) }}
{{- end }}

{{/* Takes (list $ CONTAINER), as in _container.tpl. */}}
{{- define "haystore.withOidc" -}}
{{- $oidc := (first .).Values.oidc | default dict }}
{{- $c := last . }}
{{- $sources := list }}
{{- if $oidc.issuer }}
{{- include "haystore.add" (list $c "command" (print "--oidc-issuer=" $oidc.issuer) (print "--oidc-audience=" ($oidc.audience | default "haystore"))) }}
{{- else if or $oidc.rules $oidc.inCluster }}
{{- fail "oidc.rules and oidc.inCluster need oidc.issuer" }}
{{- end }}
{{- if $oidc.inCluster }}
{{- $sources = list (dict "serviceAccountToken" (dict "path" "token")) (dict "configMap" (dict "name" "kube-root-ca.crt")) }}
{{- include "haystore.add" (list $c "command" "--oidc-ca-file=/oidc/ca.crt" "--oidc-token-file=/oidc/token") }}
{{- end }}
{{- if $oidc.rules }}
{{- $sources = append $sources (dict "configMap" (dict "name" "oidc-rules")) }}
{{- include "haystore.add" (list $c "command" "--oidc-rules-file=/oidc/rules.toml") }}
{{- /* The rules are read at startup, so a change must restart the pods. */}}
{{- include "haystore.setEnv" (list $c "OIDC_RULES_SHA256" (include "haystore.oidcRules" $oidc | sha256sum)) }}
{{- end }}
{{- with $sources }}
{{- include "haystore.add" (list $c "mounts" (dict "name" "oidc" "mountPath" "/oidc" "readOnly" true)) }}
{{- include "haystore.add" (list $c "volumes" (dict "name" "oidc" "projected" (dict "sources" .))) }}
{{- end }}
{{- end }}

{{- if (.Values.oidc).rules }}
apiVersion: v1
kind: ConfigMap
metadata: {name: oidc-rules, namespace: {{ quote .Release.Namespace }}}
data:
  rules.toml: {{ include "haystore.oidcRules" .Values.oidc | toRawJson }}
{{- end }}
