{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
---
# Lists the operations port of every pod. Pods that are not ready are included, because their metrics say why.
apiVersion: v1
kind: Service
metadata:
  name: metrics
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "_haystore.labels" (list $ "{app: haystore, role: metrics}") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: haystore}
  ports: [{name: operations, port: 7100, targetPort: operations}]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: haystore
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "_haystore.labels" (list $ (merge (dict) (.labels | default dict) (dict "app" "haystore") | toJson)) }}
spec:
  selector:
    matchLabels: {app: haystore, role: metrics}
  endpoints:
    - port: operations
      relabelings:
        - {action: replace, targetLabel: job, replacement: haystore}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if $.Values.mirrors }}
    {{- /* A mirror's name outlasts its pods, so a replaced pod does not look like a stopped mirror. */}}
    - port: mirror
      relabelings:
        - {action: replace, targetLabel: job, replacement: haystore-mirror}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_label_mirror]}
---
apiVersion: v1
kind: Service
metadata:
  name: mirror-metrics
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "_haystore.labels" (list $ "{app: haystore, role: metrics}") }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: haystore-mirror}
  ports: [{name: mirror, port: 7100, targetPort: operations}]
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.rules }}
{{- if .enabled }}
{{- /* Every selector gets this namespace. Otherwise each release would also alert on all the others. */}}
{{- $rules := $.Files.Get "files/alerts.yaml" | fromYaml }}
{{- if $.Values.backup.enabled }}
{{- /* alerts.yaml cannot tell a cluster that takes no backups from one whose backups never work. */}}
{{- $notes := dict "summary" "No scheduled metadata backup has succeeded" "read" "docs/operations/kubernetes.md#back-up" }}
{{- $expr := "max by (namespace) (max_over_time(hay_filer_backup_timestamp_seconds[7d])) == 0" }}
{{- $group := last $rules.groups }}
{{- $_ := set $group "rules" (append $group.rules (dict "alert" "HaystoreBackupMissing" "expr" $expr "for" "36h" "annotations" $notes)) }}
{{- end }}
{{- $selector := `\b(up|hay_\w+|haystore:\w+)\b(?:\{([^}]*)\})?` }}
{{- $limited := printf `${1}{namespace=%q,${2}}` $.Release.Namespace }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (regexReplaceAll $selector .expr $limited | replace ",}" "}") }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: haystore
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "_haystore.labels" (list $ (merge (dict) (.labels | default dict) (dict "app" "haystore") | toJson)) }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: dashboard
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "_haystore.labels" (list $ (merge (dict) (.labels | default dict) (dict "app" "haystore" "grafana_dashboard" "1") | toJson)) }}
data:
  haystore.json: |
    {{- $.Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
{{- end }}
