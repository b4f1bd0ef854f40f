#!/bin/sh
# Tests the alerting rules, as shipped and as the chart renders them, and checks the dashboard's queries.
# Called by `make test-interop`. With --update, first copies deploy/alerts.yaml into the chart, because Helm
# reads no file outside a chart.
set -eu
cd "$(dirname "$0")/.."
PATH=$PWD/.cache/prometheus/bin:$PWD/.cache/helm/bin:$PATH
chart=deploy/helm/haystore
dashboard=$chart/files/dashboard.json
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "$1" >&2
    exit 1
}

for tool in promtool helm; do
    command -v "$tool" >/dev/null || fail "$tool is missing; run 'sh scripts/setup-interop.sh' or install it on the PATH"
done

[ "${1:-}" != --update ] || cp deploy/alerts.yaml "$chart/files/alerts.yaml"
cmp -s deploy/alerts.yaml "$chart/files/alerts.yaml" ||
    fail "$chart/files/alerts.yaml differs from deploy/alerts.yaml; run 'sh scripts/check-alerts.sh --update'"

promtool check rules deploy/alerts.yaml
promtool test rules deploy/alerts-test.yaml
sed -n 's/^ *- alert: //p' deploy/alerts.yaml | while read -r alert; do
    grep -qw "$alert" deploy/alerts-test.yaml || fail "$alert has no test; add one to deploy/alerts-test.yaml"
done

cut -d ' ' -f 1 crates/common/src/metric_catalog.txt >"$work/known"
for file in deploy/alerts.yaml "$dashboard"; do
    if unknown=$(grep -owE '(hay|process)_[a-z0-9_]+' "$file" | sort -u | grep -vxFf "$work/known"); then
        fail "$file uses metrics that are not in crates/common/src/metric_catalog.txt: $unknown"
    fi
done

# promtool parses queries only in rules, so each query becomes one.
python3 - "$dashboard" >"$work/dashboard.yaml" <<'END'
import json, sys

with open(sys.argv[1]) as file:
    panels = json.load(file)["panels"]
panels += [inner for row in panels for inner in row.get("panels", [])]
queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
rules = [{"record": f"query_{n}", "expr": q.replace("$__rate_interval", "1m")} for n, q in enumerate(queries)]
json.dump({"groups": [{"name": "dashboard", "rules": rules}]}, sys.stdout)
END
promtool check rules "$work/dashboard.yaml"

# The rules of a release must fire for its own namespace and for no other.
helm template haystore "$chart" --namespace ours --set monitoring.rules.enabled=true \
    --show-only templates/monitoring.yaml >"$work/rendered.yaml"
sed -n '/^  groups:/,/^---/s/^  //p' "$work/rendered.yaml" >"$work/rules.yaml"
cat >"$work/test.yaml" <<'END'
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="haystore", namespace="ours"}', values: 0x20}
      - {series: 'up{job="haystore", namespace="theirs"}', values: 0x20}
      - {series: 'hay_role_info{namespace="theirs", role="master"}', values: 1x20}
      - {series: 'haystore:cluster{namespace="theirs"}', values: 1x20}
      - {series: 'hay_filer_storage_full{namespace="theirs"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS)
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="HaystorePartDoesNotAnswer", namespace="ours"}', value: 1}
          - {labels: '{alertname="HaystoreMetricsAbsent", namespace="ours"}', value: 1}
  - name: Backups never work
    interval: 5m
    input_series:
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="ours"}', values: 0x450 135000x10}
      - {series: 'hay_filer_backup_timestamp_seconds{namespace="theirs"}', values: 0x460}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="HaystoreBackupMissing", alertstate="firing"}', eval_time: 35h}
      - expr: count by (namespace) (ALERTS{alertname="HaystoreBackupMissing", alertstate="firing"})
        eval_time: 37h
        exp_samples: [{labels: '{namespace="ours"}', value: 1}]
      - {expr: 'ALERTS{alertname="HaystoreBackupMissing"}', eval_time: 38h}
END
promtool test rules "$work/test.yaml"
