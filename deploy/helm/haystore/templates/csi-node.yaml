{{- if (.Values.csi).enabled }}
{{- $csi := .Values.csi }}
{{- if eq $csi.namespace .Release.Namespace }}
  {{- fail "csi.namespace: must admit privileged pods, so it cannot be the store's namespace; use kube-system or a new one" }}
{{- end }}
{{- if and .Values.gateway.tls.secretName .Values.gateway.tls.caKey (not $csi.caCertificate) }}
  {{- fail "csi.caCertificate: the driver needs the CA of gateway.tls; pass --set-file csi.caCertificate=ca.crt" }}
{{- end }}
{{- $hay := include "_haystore.image" . | fromYaml }}
{{- $plugin := printf "%s/plugins/%s" $csi.kubeletDir $csi.driverName }}
{{- $sockets := printf "{name: mounter, hostPath: {path: /run/haystore-csi/%s, type: DirectoryOrCreate}}" $csi.driverName -}}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: {{ quote $csi.driverName }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
spec:
  attachRequired: false
  fsGroupPolicy: None
  volumeLifecycleModes: [Persistent]
  requiresRepublish: true
  {{- if (.Values.oidc).issuer }}
  tokenRequests: [{audience: {{ .Values.oidc.audience | default "haystore" | quote }}}]
  {{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: {{ .Release.Namespace }}-csi-node, namespace: {{ quote $csi.namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
spec:
  {{- include "_haystore.csiPod" (list . "node") | nindent 2 }}
      # A mount can tell threads apart only if the process that mounted it can see them.
      hostPID: true
      containers:
        - name: node
          {{- omit $hay "securityContext" | toYaml | nindent 10 }}
          securityContext: {privileged: true, readOnlyRootFilesystem: true}
          command: [hay, csi, node, --socket=/csi/csi.sock, --mounter=/mounter/socket, "--node-id=$(NODE)", --driver-name={{ $csi.driverName }}]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          resources: {{ toJson $csi.resources }}
          volumeMounts:
            - {name: plugin, mountPath: /csi}
            - {name: mounter, mountPath: /mounter}
            - {name: pods, mountPath: {{ $csi.kubeletDir }}/pods, mountPropagation: Bidirectional}
        - name: registrar
          {{- merge (dict "image" $csi.registrarImage) $hay | toYaml | nindent 10 }}
          args: [--csi-address=/csi/csi.sock, --kubelet-registration-path={{ $plugin }}/csi.sock]
          resources: {{ toJson $csi.resources }}
          volumeMounts: [{name: plugin, mountPath: /csi}, {name: registration, mountPath: /registration}]
      volumes:
        - {name: plugin, hostPath: {path: {{ $plugin }}, type: DirectoryOrCreate}}
        - {name: registration, hostPath: {path: {{ $csi.kubeletDir }}/plugins_registry, type: Directory}}
        - {name: pods, hostPath: {path: {{ $csi.kubeletDir }}/pods, type: Directory}}
        - {{ $sockets }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: {{ .Release.Namespace }}-csi-mounter, namespace: {{ quote $csi.namespace }}, labels: {{ include "_haystore.labels" (list $ "{}") }}}
spec:
  {{- /* A node's mounts end with this pod, so neither an upgrade nor a probe may restart it. */}}
  updateStrategy: {type: OnDelete}
  {{- include "_haystore.csiPod" (list . "mounter") | nindent 2 }}
      terminationGracePeriodSeconds: 120
      initContainers:
        - name: chown
          {{- omit $hay "securityContext" | toYaml | nindent 10 }}
          securityContext:
            {runAsNonRoot: false, runAsUser: 0, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL], add: [CHOWN]}}
          command: [chown, "10001:10001", /mounter, /cache]
          resources: {{ toJson $csi.resources }}
          volumeMounts: [{name: mounter, mountPath: /mounter}, {name: cache, mountPath: /cache}]
      containers:
        - name: mounter
          {{- toYaml $hay | nindent 10 }}
          command:
            - hay
            - csi
            - mounter
            - --socket=/mounter/socket
            - --cache-dir=/cache
            - --cache-size={{ include "_haystore.bytes" $csi.cacheSize }}B
            {{- include "_haystore.csiServerFlags" . | nindent 12 }}
          resources: {{ toJson $csi.mounterResources }}
          volumeMounts:
            - {name: mounter, mountPath: /mounter}
            - {name: cache, mountPath: /cache}
            - {name: tokens, mountPath: /tmp}
            - {name: ca, mountPath: /ca}
      volumes:
        - {{ $sockets }}
        - {name: cache, hostPath: {path: {{ $csi.cacheDir }}/{{ $csi.driverName }}, type: DirectoryOrCreate}}
        - {name: tokens, emptyDir: {medium: Memory}}
        - {{ include "_haystore.csiCaVolume" . }}
{{- end }}
