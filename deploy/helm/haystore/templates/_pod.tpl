{{/* The fields that all pods have. They satisfy the Pod Security level `restricted`. */}}
{{- define "_haystore.podDefaults" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.arbitraryUser }}
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- /* With ndots 2, `master-0.master` resolves in one query. A query to a dead DNS pod is repeated after 1 s. */}}
dnsConfig:
  options: [{name: ndots, value: "2"}, {name: timeout, value: "1"}, {name: attempts, value: "3"}]
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/*
The pod template of a server. Takes (list $ SETTINGS CONTAINER). Besides the lists of _container.tpl, CONTAINER
has `readiness` (that probe's path) and may have `init` (a list of init containers) and `annotations`.
*/}}
{{- define "_haystore.pod" -}}
{{- $root := first . }}
{{- $settings := index . 1 }}
{{- $c := last . }}
{{- $selector := include "_haystore.selector" $c.role }}
{{- $isReplicated := ne $root.Values.mode "single" }}
{{- $isBalanced := and $isReplicated (has $c.role (list "gateway" "server")) }}
{{- $_ := set $c "resources" $settings.resources }}
{{- include "_haystore.withRecords" (list $root $c) }}
{{- include "_haystore.withBucketsReadOnly" (list $root $c) }}
{{- include "_haystore.add" (concat (list $c "command") $settings.extraArgs) }}
{{- include "_haystore.mountScratch" (list $c "tmp") }}
{{- include "_haystore.withExtras" (list $settings $c) }}
{{- include "_haystore.checkContainerNames" (list $settings $c) }}
{{- if $settings.maintenance }}{{ $_ := set $c "command" (list "sleep" "infinity") }}{{ end -}}
metadata:
  labels: {{ include "_haystore.podLabels" (list $root $selector $settings) }}
  annotations: {{ merge (dict "kubectl.kubernetes.io/default-container" $c.role) ($c.annotations | default dict) $settings.podAnnotations | toJson }}
spec:
  {{- include "_haystore.podDefaults" $root | nindent 2 }}
  {{- /* A gateway needs 5 s for preStop and up to 30 s for requests in flight. `sleep` ignores SIGTERM. */}}
  terminationGracePeriodSeconds: {{ if $settings.maintenance }}1{{ else }}60{{ end }}
  {{- with $settings.nodeSelector }}
  nodeSelector: {{ toJson . }}
  {{- end }}
  {{- with $settings.tolerations }}
  tolerations: {{ toJson . }}
  {{- end }}
  {{- if $isReplicated }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {matchLabels: {{ $selector }}}
  {{- if eq $c.role "gateway" }}
    {{- /* Unlike anti-affinity, this admits the extra pod of a rollout, and more gateways than nodes. */}}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: {{ eq $root.Values.podAntiAffinity "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
      nodeTaintsPolicy: Honor
      matchLabelKeys: [pod-template-hash]
      labelSelector: {matchLabels: {{ $selector }}}
  {{- end }}
  {{- end }}
  {{- with include "_haystore.affinity" (list $root $settings $c.role) | fromJson }}
  affinity:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- $volumes := $c.volumes }}
  {{- if or $c.init $settings.extraInitContainers }}
  initContainers:
    {{- /* These come first, because a restore may need their proxy or files. */}}
    {{- range $settings.extraInitContainers }}
    - {{ toRawJson . }}
    {{- end }}
    {{- range $c.init }}
    {{- $_ := set . "resources" $settings.resources }}
    {{- $volumes = concat $volumes .volumes }}
    - {{ include "_haystore.container" (list $root .) | indent 6 | trim }}
    {{- end }}
  {{- end }}
  containers:
    - {{ include "_haystore.container" (list $root $c) | indent 6 | trim }}
      {{- if not $settings.maintenance }}
      {{- /* Recovery after a crash can take hours, and /healthz answers only afterwards. */}}
      startupProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3600}
      livenessProbe: {httpGet: {path: /healthz, port: 7100}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
      {{- /* A gateway's check has already waited when it fails. */}}
      readinessProbe: {httpGet: {path: {{ quote $c.readiness }}, port: 7100}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: {{ $isBalanced | ternary 2 5 }}}
      {{- end }}
      {{- if $isBalanced }}
      {{- /* Keeps accepting connections until every node has removed the pod from the Service. */}}
      lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
      {{- end }}
    {{- /* checks.yaml reads the flags of the first container. */}}
    {{- range $settings.extraContainers }}
    - {{ toRawJson . }}
    {{- end }}
  volumes:
    {{- range uniq $volumes }}
    - {{ toRawJson . }}
    {{- end }}
{{- end }}

{{/* A role's headless Service and StatefulSet. Takes (list $ SETTINGS CONTAINER). */}}
{{- define "_haystore.statefulSet" -}}
{{- $root := first . }}
{{- $settings := index . 1 }}
{{- $c := last . }}
{{- $selector := include "_haystore.selector" $c.role }}
{{- $disks := include "_haystore.disks" (list $root $c.role) | fromJson }}
{{- range $name, $_ := $disks }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" $name "mountPath" (print "/" $name))) }}
{{- else }}
{{- include "_haystore.mountScratch" (list $c "data") }}
{{- end }}
{{- with ($disks.data).existingClaim }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "data" "persistentVolumeClaim" (dict "claimName" .))) }}
{{- $disks = omit $disks "data" }}
{{- end }}
{{- $isRolling := ne ($root.Values.updateStrategy | default "") "OnDelete" }}
{{- if ne $root.Values.mode "single" }}
{{- /* The hash shows a later upgrade which pods it would restart. Rendering a pod changes its CONTAINER. */}}
{{- $hash := include "_haystore.pod" (list $root $settings (deepCopy $c)) | fromYaml | toJson | sha256sum | trunc 16 }}
{{- $_ := set $c "annotations" (dict "haystore/protocol" (include "_haystore.protocol" $root) "haystore/template" $hash) }}
{{- if and $isRolling (not $settings.maintenance) }}
{{- include "_haystore.checkRollout" (list $root $c.role ($settings.replicas | default 1) $hash) }}
{{- end }}
{{- else }}
{{- $_ := set $c "annotations" (dict "haystore/protocol" (include "_haystore.protocol" $root)) }}
{{- end -}}
apiVersion: v1
kind: Service
metadata: {name: {{ $c.role }}, namespace: {{ quote $root.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $root $selector) }}}
spec:
  clusterIP: None
  {{- /* Members must find each other before they can become ready. */}}
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    {{- range $c.ports }}
    - {name: {{ .name }}, port: {{ .containerPort }}}
    {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $c.role }}, namespace: {{ quote $root.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $root $selector) }}}
spec:
  serviceName: {{ $c.role }}
  replicas: {{ $settings.replicas | default 1 }}
  minReadySeconds: 5
  {{- /* A Raft group forms only when all its members run. Rollouts still restart one pod at a time. */}}
  podManagementPolicy: Parallel
  {{- /* The partition is stated so that Helm owns that field, and can remove it for OnDelete. */}}
  updateStrategy: {{ $isRolling | ternary "{type: RollingUpdate, rollingUpdate: {partition: 0}}" "{type: OnDelete}" }}
  selector: {matchLabels: {{ $selector }}}
  template:
    {{- include "_haystore.pod" . | nindent 4 }}
  {{- with $disks }}
  volumeClaimTemplates:
    {{- range $name, $disk := . }}
    {{- /* The API server adds these two fields, so Argo CD would report their absence as a difference. */}}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: {{ $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote $disk.size }}}}
        {{- with $disk.className }}
        storageClassName: {{ quote . }}
        {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* Starts the container of a cluster role. Takes (list $ CONTAINER PORT). */}}
{{- define "_haystore.clusterRole" -}}
{{- $c := index . 1 }}
{{- $port := last . }}
{{- include "_haystore.add" (list $c "command" "hay" $c.role (include "_haystore.listen" (list (first .) "operations" 7100))) }}
{{- if eq $c.role "gateway" }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "http" "containerPort" $port)) }}
{{- include "_haystore.add" (list $c "command" (include "_haystore.listen" (list (first .) "http" $port))) }}
{{- else }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "grpc" "containerPort" $port)) }}
{{- include "_haystore.setEnvFromPod" (list $c "POD" "metadata.name") }}
{{- include "_haystore.add" (list $c "command" "--dir=/data" (include "_haystore.listen" (list (first .) "listen" $port)) (printf "--advertise=$(POD).%s:%d" $c.role $port)) }}
{{- end }}
{{- include "_haystore.add" (list $c "ports" (dict "name" "operations" "containerPort" 7100)) }}
{{- include "_haystore.withClusterAccess" (list (first .) $c) }}
{{- end }}
