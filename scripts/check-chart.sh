#!/bin/sh
# Lints and renders the Helm chart, and tests the result and the alerts. Called by `make test-interop`.
# The argument is the directory of the `hay` that must accept the chart's command lines.
set -eu
cd "$(dirname "$0")/.."
binaries=$(cd "${1:-${CARGO_TARGET_DIR:-target}/quick/static}" && pwd)
PATH=$binaries:$PWD/.cache/helm/bin:$PATH
chart=deploy/helm/haystore

for preset in cluster single ha; do
    helm lint --strict --quiet "$chart" --values "$chart/values-$preset.yaml"
done

manifest=$(mktemp)
trap 'rm -f "$manifest"' EXIT
sh scripts/render-manifest.sh "$manifest"
diff -u deploy/kubernetes.yaml "$manifest" || {
    echo "deploy/kubernetes.yaml differs from the chart; run 'sh scripts/render-manifest.sh'" >&2
    exit 1
}

# The system's Python, which has PyYAML.
/usr/bin/python3 -B -m unittest discover --start-directory tests/chart
sh scripts/check-alerts.sh
