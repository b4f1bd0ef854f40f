{{/* What a platform adds to objects and pods: labels, affinity and containers. */}}

{{/* The `app.kubernetes.io` labels as JSON. Takes (list $ OWN), where OWN has the chart's labels as YAML. */}}
{{- define "_haystore.recommendedLabels" -}}
{{- $root := first . }}
{{- $own := last . | fromYaml }}
{{- /* A parent chart's Service selects its own name and the instance, and must not get these pods. */}}
{{- $name := hasPrefix "haystore/charts/" $root.Template.BasePath | ternary "haystore-store" "haystore" }}
{{- $version := $root.Values.image.tag | default $root.Chart.AppVersion | splitList "@" | first | trunc 63 | trimAll "-_." }}
{{- $component := without (list (get $own "app" | trimPrefix "haystore" | trimPrefix "-") (get $own "role")) "" | join "-" }}
{{- $labels := dict }}
{{- if ne (toString $root.Values.recommendedLabels) "false" }}
{{- range $key, $value := dict "name" $name "instance" $root.Release.Name "version" $version "component" $component "managed-by" $root.Release.Service }}
{{- if $value }}{{ $_ := set $labels (print "app.kubernetes.io/" $key) $value }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $labels }}
{{- end }}

{{/*
An object's labels as YAML. Takes (list $ OWN), and for a pod its podLabels. Never use this in a selector or in
volumeClaimTemplates, which are immutable.
*/}}
{{- define "_haystore.labels" -}}
{{- $own := index . 1 }}
{{- $added := include "_haystore.recommendedLabels" (slice . 0 2) | fromJson }}
{{- range $field, $labels := dict "commonLabels" (first .).Values.commonLabels "podLabels" (slice . 2 | first) }}
{{- range $key, $value := $labels }}
{{- if has $key (list "app" "role" "mirror" "driver") }}
{{- fail (printf "%s: the chart selects pods by the label %q; choose another name, such as app.kubernetes.io/name" $field $key) }}
{{- end }}
{{- $_ := set $added $key $value }}
{{- end }}
{{- end }}
{{- if $added }}{{ mergeOverwrite $added (fromYaml $own) | toJson }}{{ else }}{{ $own }}{{ end }}
{{- end }}

{{/* A pod's labels as YAML. Takes (list $ OWN SETTINGS). */}}
{{- define "_haystore.podLabels" -}}
{{- $added := mergeOverwrite (dict) ((first .).Values.podLabels | default dict) ((last .).podLabels | default dict) }}
{{- include "_haystore.labels" (list (first .) (index . 1) $added) }}
{{- end }}

{{/*
A role's affinity as JSON. The user's rules add to the chart's anti-affinity, on which the tolerance of a node's
loss depends. Takes (list $ SETTINGS ROLE).
*/}}
{{- define "_haystore.affinity" -}}
{{- $values := (first .).Values }}
{{- $affinity := (index . 1).affinity | default dict | deepCopy }}
{{- if and (ne $values.mode "single") (ne (last .) "gateway") }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "_haystore.selector" (last .) | fromYaml)) }}
{{- if eq $values.podAntiAffinity "preferred" }}{{ $term = dict "weight" 100 "podAffinityTerm" $term }}{{ end }}
{{- $field := print $values.podAntiAffinity "DuringSchedulingIgnoredDuringExecution" }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $affinity "podAntiAffinity" (set $rules $field (prepend (get $rules $field | default list) $term)) }}
{{- end }}
{{- toJson $affinity }}
{{- end }}

{{/* Kubernetes would refuse two containers of one name, but only after other roles have restarted. Takes (list SETTINGS CONTAINER). */}}
{{- define "_haystore.checkContainerNames" -}}
{{- $names := list (last .).role "seed" "restore" }}
{{- range $field := list "extraInitContainers" "extraContainers" }}
{{- range get (first $) $field | default list }}
{{- if has .name $names }}
{{- fail (printf "%s: the %s pods already use the container name %q; choose another" $field (last $).role .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- end }}
{{- end }}
{{- end }}
