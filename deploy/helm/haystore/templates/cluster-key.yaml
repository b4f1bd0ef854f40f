{{- if not .Values.clusterKey.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace "cluster-key" }}
{{- /* Without access to the cluster, as under `helm template`, this is empty rather than an empty list. */}}
{{- $claims := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}
{{- $data := dict }}
{{- if $existing }}
  {{- /* A Secret that another release or the user created is used, but stays outside this release. */}}
  {{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name }}
    {{- $data = $existing.data }}
  {{- end }}
{{- else if $claims }}
  {{- if ((.Values.offsite).restore).from }}
    {{- fail "offsite.restore.from: a new cluster key cannot open the copy; first create the Secret cluster-key from your copy of the key" }}
  {{- end }}
  {{- with .Values.server.storage.existingClaim }}
    {{- fail (printf "server.storage.existingClaim: the claim %s may hold a store, which a new cluster key cannot open; first create the Secret cluster-key from that store's cluster.key, or from `hay cluster new-key` if the claim is empty" .) }}
  {{- end }}
  {{- range $claims.items }}
    {{- if regexMatch "^(data|warm)-(master|volume-server|filer|server)-[0-9]+$" .metadata.name }}
      {{- fail (printf "clusterKey.existingSecret: the claim %s exists but the Secret cluster-key does not, and a new key cannot open its data; name the Secret of the latest rotation, create the Secret from your copy of the key, or delete the claims" .metadata.name) }}
    {{- end }}
  {{- end }}
  {{- $lines := printf "haystore-cluster-key 1\ncluster %s\nseed %s\n" uuidv4 (randBytes 32 | sha256sum) }}
  {{- $data = dict "cluster.key" (printf "%scheck %s\n" $lines (sha256sum $lines | trunc 16) | b64enc) }}
{{- else }}
# No key is generated without access to the cluster, because it could replace the one in use.
# Create the Secret cluster-key with the entry cluster.key.
{{- end }}
{{- with $data }}
apiVersion: v1
kind: Secret
metadata:
  name: cluster-key
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ include "_haystore.labels" (list $ "{app: haystore}") }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data: {{ toJson . }}
{{- end }}
{{- end }}
