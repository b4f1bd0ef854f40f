{{- if and (.Values.csi).enabled (.Values.csi).storageClasses }}
{{- $csi := .Values.csi }}
{{- $namespace := quote .Release.Namespace }}
{{- $hay := include "_haystore.image" . | fromYaml }}
{{- $secrets := list }}
{{- range $class := $csi.storageClasses }}
{{- if and .podIdentity (not ($.Values.oidc).issuer) }}
  {{- fail (printf "csi.storageClasses: %s has podIdentity, which needs oidc.issuer" .name) }}
{{- end }}
{{- $secrets = append $secrets .secretName }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: {{ quote .name }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
provisioner: {{ quote $csi.driverName }}
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
{{- with .mountOptions }}
mountOptions: {{ toJson . }}
{{- end }}
parameters:
  parent: {{ .parent | default "/volumes" | quote }}
  {{- if .enforceSize }}
  enforceSize: "true"
  {{- end }}
  {{- range empty .podIdentity | ternary (list "provisioner" "node-publish") (list "provisioner") }}
  csi.storage.k8s.io/{{ . }}-secret-name: {{ quote $class.secretName }}
  csi.storage.k8s.io/{{ . }}-secret-namespace: {{ $namespace }}
  {{- end }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: csi-controller, namespace: {{ $namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: csi-controller, namespace: {{ $namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ uniq $secrets | toJson }}, verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: csi-controller, namespace: {{ $namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: csi-controller}
subjects: [{kind: ServiceAccount, name: csi-controller, namespace: {{ $namespace }}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ quote $csi.driverName }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
rules:
  - {apiGroups: [""], resources: [persistentvolumes], verbs: [get, list, watch, create, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get, list, watch, update]}
  - {apiGroups: [""], resources: [events], verbs: [create, update, patch]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ quote $csi.driverName }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $csi.driverName }}}
subjects: [{kind: ServiceAccount, name: csi-controller, namespace: {{ $namespace }}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: csi-controller, namespace: {{ $namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
spec:
  replicas: 1
  strategy: {type: Recreate}
  {{- include "_haystore.csiPod" (list . "controller") | nindent 2 }}
      serviceAccountName: csi-controller
      containers:
        - name: controller
          {{- toYaml $hay | nindent 10 }}
          command:
            - hay
            - csi
            - controller
            - --socket=/csi/csi.sock
            - --driver-name={{ $csi.driverName }}
            {{- include "_haystore.csiServerFlags" . | nindent 12 }}
          resources: {{ toJson $csi.resources }}
          volumeMounts: [{name: plugin, mountPath: /csi}, {name: ca, mountPath: /ca}]
        - name: provisioner
          {{- merge (dict "image" $csi.provisionerImage) $hay | toYaml | nindent 10 }}
          args: [--csi-address=/csi/csi.sock, --timeout=2m, --worker-threads=8, --snapshot-orphan-sweep-interval=0]
          resources: {{ toJson $csi.resources }}
          volumeMounts: [{name: plugin, mountPath: /csi}]
      volumes:
        - {name: plugin, emptyDir: {}}
        - {{ include "_haystore.csiCaVolume" . }}
{{- end }}
