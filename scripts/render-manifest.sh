#!/bin/sh
# Generates deploy/kubernetes.yaml, or the file given as an argument, from the Helm chart.
set -eu
root=$(dirname "$0")/..
PATH=$root/.cache/helm/bin:$PATH
objects=$(helm template haystore "$root/deploy/helm/haystore" --namespace haystore \
    --values "$root/deploy/helm/manifest-values.yaml")
{
    cat <<'END'
# A Haystore cluster for five or more nodes. It needs an image and the Secret cluster-key; see
# docs/operations/kubernetes.md. Generated from deploy/helm by scripts/render-manifest.sh.
apiVersion: v1
kind: Namespace
metadata: {name: haystore}
END
    # Helm's versions differ in their blank lines.
    printf '%s\n' "$objects" | sed '/^# Source: /d; /^ *$/d'
} >"${1:-$root/deploy/kubernetes.yaml}"
