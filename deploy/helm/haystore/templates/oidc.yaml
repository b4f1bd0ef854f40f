{{- define "_haystore.oidcRules" -}}
{{- $rules := list }}
{{- range $source := compact (list .Values.oidc .Values.sso) }}
{{- range .rules }}{{ $rules = append $rules (merge (dict "issuer" $source.issuer) .) }}{{ end }}
{{- end }}
{{- toToml (dict "rule" $rules) }}
{{- end }}

{{/* Takes (list $ CONTAINER), as in _container.tpl. */}}
{{- define "_haystore.withOidc" -}}
{{- $oidc := (first .).Values.oidc | default dict }}
{{- $sso := (first .).Values.sso | default dict }}
{{- $c := last . }}
{{- $sources := list }}
{{- if $oidc.issuer }}
{{- include "_haystore.add" (list $c "command" (print "--oidc-issuer=" $oidc.issuer) (print "--oidc-audience=" ($oidc.audience | default "haystore"))) }}
{{- else if or $oidc.rules $oidc.inCluster }}
{{- fail "oidc.rules and oidc.inCluster need oidc.issuer" }}
{{- end }}
{{- if $oidc.inCluster }}
{{- $sources = list (dict "serviceAccountToken" (dict "path" "token")) (dict "configMap" (dict "name" "kube-root-ca.crt")) }}
{{- include "_haystore.add" (list $c "command" "--oidc-ca-file=/oidc/ca.crt" "--oidc-token-file=/oidc/token") }}
{{- end }}
{{- if and $sso.issuer $sso.clientId }}
{{- include "_haystore.add" (list $c "command" (print "--sso-issuer=" $sso.issuer) (print "--sso-client-id=" $sso.clientId)) }}
{{- else if compact (values $sso) }}
{{- fail "single sign-on needs both sso.issuer and sso.clientId" }}
{{- end }}
{{- with $sso.scopes }}
{{- include "_haystore.add" (list $c "command" (print "--sso-scopes=" (join "," .))) }}
{{- end }}
{{- with $sso.linkMaxIdle }}
{{- include "_haystore.add" (list $c "command" (print "--sso-link-max-idle=" .)) }}
{{- end }}
{{- with $sso.existingSecret }}
{{- $sources = append $sources (dict "secret" (dict "name" . "items" (list (dict "key" "client-secret" "path" "client-secret" "mode" 0440)))) }}
{{- include "_haystore.add" (list $c "command" "--sso-client-secret-file=/oidc/client-secret") }}
{{- end }}
{{- if or $oidc.rules $sso.rules }}
{{- $sources = append $sources (dict "configMap" (dict "name" "oidc-rules")) }}
{{- include "_haystore.add" (list $c "command" "--oidc-rules-file=/oidc/rules.toml") }}
{{- /* The rules are read at startup, so a change must restart the pods. */}}
{{- include "_haystore.setEnv" (list $c "OIDC_RULES_SHA256" (include "_haystore.oidcRules" (first .) | sha256sum)) }}
{{- end }}
{{- with $sources }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" "oidc" "mountPath" "/oidc" "readOnly" true)) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "oidc" "projected" (dict "sources" .))) }}
{{- end }}
{{- end }}

{{- if or (.Values.oidc).rules (.Values.sso).rules }}
apiVersion: v1
kind: ConfigMap
metadata: {name: oidc-rules, namespace: {{ quote .Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
data:
  rules.toml: {{ include "_haystore.oidcRules" . | toRawJson }}
{{- end }}
