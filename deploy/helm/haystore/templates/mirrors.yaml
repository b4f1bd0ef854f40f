{{- $names := list }}
{{- range $mirror := .Values.mirrors }}
{{- if has .name $names }}{{ fail (printf "mirrors: the name %q appears twice; give each mirror its own" .name) }}{{ end }}
{{- $names = append $names .name }}
{{- /* Without `app: haystore`, the pod cannot reach the internal ports. */}}
{{- $labels := dict "app" "haystore-mirror" "mirror" .name | toJson }}
{{- $resources := dict "requests" (dict "cpu" "100m" "memory" "256Mi") "limits" (dict "memory" "2Gi") }}
{{- $c := dict "role" "mirror" "resources" (.resources | default $resources) }}
{{- include "_haystore.add" (list $c "command" "sh" "-c" (include "_haystore.mirrorScript" $) "sh") }}
{{- include "_haystore.add" (list $c "command" "hay" "sync" "--follow" "--state=/state/mirror.json" (include "_haystore.listen" (list $ "metrics" 7100))) }}
{{- include "_haystore.add" (concat (list $c "command") (.extraArgs | default list)) }}
{{- range list "source" "target" }}{{ include "_haystore.withMirrorSide" (list $ . (get $mirror .) $c) }}{{ end }}
{{- if .maintenance }}{{ $_ := set $c "command" (list "sh" "-c" (include "_haystore.mirrorScript" $) "sh" "sleep" "infinity") }}{{ end }}
{{- include "_haystore.setEnv" (list $c "XDG_CONFIG_HOME" "/config") }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "operations" "containerPort" 7100)) }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" "config" "mountPath" "/config") (dict "name" "state" "mountPath" "/state")) }}
{{- /* The tokens stay off the node's disk. */}}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "config" "emptyDir" (dict "medium" "Memory"))) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "state" "persistentVolumeClaim" (dict "claimName" ((.storage).existingClaim | default (print "mirror-" .name))))) }}
{{- if not (.storage).existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: mirror-{{ .name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ $labels) }}
  {{- /* Without its state, a reinstalled mirror would not notice a restored source. */}}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ (.storage).size | default "1Gi" | quote }}}}
  {{- with (.storage).className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mirror-{{ .name }}, namespace: {{ quote $.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $ $labels) }}}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ include "_haystore.podLabels" (list $ $labels .) }}
      {{- with .podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "_haystore.podDefaults" $ | nindent 6 }}
      {{- /* A mirror has nothing to finish, and `sleep` ignores SIGTERM. */}}
      terminationGracePeriodSeconds: 1
      {{- with .nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with .tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      {{- with .affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      containers:
        - {{ include "_haystore.container" (list $ $c) | indent 10 | trim }}
          {{- if not .maintenance }}
          {{- /* An outage of the other site must neither restart the pod nor fail `helm upgrade --wait`. */}}
          livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 30}
          readinessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 5}
          {{- end }}
      volumes:
        {{- range $c.volumes }}
        - {{ toRawJson . }}
        {{- end }}
{{- end }}
