{{/* Prints the ConfigMap with each node's zone, and mounts it at /zones. Takes (list $ FIELD CONTAINER). */}}
{{- define "_haystore.zones" -}}
{{- $root := first . }}
{{- $field := index . 1 }}
{{- $settings := get $root.Values $field }}
{{- $c := last . }}
{{- include "_haystore.add" (list $c "mounts" (dict "name" "zones" "mountPath" "/zones" "readOnly" true)) }}
{{- include "_haystore.add" (list $c "volumes" (dict "name" "zones" "configMap" (dict "name" "zones"))) }}
{{- $zones := dict }}
{{- if $settings.zones.readNodeLabels }}
{{- $nodes := lookup "v1" "Node" "" "" }}
{{- range $nodes.items }}
{{- $_ := set $zones .metadata.name (dig "metadata" "labels" "topology.kubernetes.io/zone" "" .) }}
{{- end }}
{{- if not (or $nodes $settings.zones.nodes) }}
{{- if semverCompare "<1.35.0-0" $root.Capabilities.KubeVersion.Version }}
{{- fail (printf "%s.zones.readNodeLabels: Helm cannot read the nodes without access to the cluster, and Kubernetes %s does not tell pods their zone; list the zones in %s.zones.nodes, or set this to false to ignore zones" $field $root.Capabilities.KubeVersion.Version $field) }}
{{- end }}
# Helm could not read the nodes' zones. Before Kubernetes 1.35, list them in {{ $field }}.zones.nodes.
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {name: zones, namespace: {{ quote $root.Release.Namespace }}, labels: {{ include "_haystore.labels" (list $root "{app: haystore}") }}}
{{- with mergeOverwrite $zones ($settings.zones.nodes | default dict) }}
data: {{ toJson . }}
{{- end }}
---
{{- end }}
