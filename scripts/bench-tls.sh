#!/bin/sh
# Measures the cost of TLS: bench-tls.sh [HAY]. docs/benchmarks.md describes the method. Needs openssl and jq.
set -eu
hay=${1:-target/release/hay}
rounds=${ROUNDS:-5}
work=$(mktemp -d)
pids=""
# shellcheck disable=SC2086
trap 'kill $pids 2>/dev/null; wait; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=haystore \
    -addext subjectAltName=IP:127.0.0.1 -keyout "$work/tls.key" -out "$work/tls.crt" 2>"$work/log"
"$hay" cluster new-key "$work/cluster.key" >/dev/null
export HAY_CA_FILE="$work/tls.crt"

start() {
    "$hay" "$@" --cluster-key "$work/cluster.key" --internal-tls "$mode" >>"$work/log" 2>&1 &
    pids="$pids $!"
}

# start_cluster NAME PORT MODE SCHEME [GATEWAY_FLAG…]: a master, two volume servers, a filer and a gateway.
start_cluster() {
    dir=$work/$1 at=127.0.0.1:$2 mode=$3 scheme=$4
    shift 4
    start master --dir "$dir/master" --listen "${at}1" --replicas 2
    for n in 2 3; do
        start volume-server --dir "$dir/volume-$n" --listen "$at$n" --masters "${at}1"
    done
    start filer --dir "$dir/filer" --listen "${at}4" --masters "${at}1" --gateway "$scheme://${at}5"
    start gateway --http "${at}5" --masters "${at}1" --filers "${at}4" "$@"
    "$hay" wait --credentials "$dir/filer/credentials.toml" --timeout 1m || { cat "$work/log" >&2; exit 1; }
}

start_cluster plaintext 741 off http
start_cluster internal 742 required http
start_cluster both 743 required https --tls-cert "$work/tls.crt" --tls-key "$work/tls.key"

for round in $(seq "$rounds"); do
    for workload in "--size 4KiB --count 10000 --concurrency 16" "--size 64MiB --count 20 --concurrency 4"; do
        for name in plaintext internal both; do
            echo "round $round of $rounds: $name $workload" >&2
            # shellcheck disable=SC2086
            "$hay" bench --credentials "$work/$name/filer/credentials.toml" --json --slice 500ms $workload >"$work/run"
            jq --arg name "$name" --argjson round "$round" '. + {$name, $round}' "$work/run" >>"$work/results"
        done
    done
done

jq --raw-output --slurp '
    def median: sort | .[length / 2 | floor];
    def percent: . * 100 | round | "\(.)%";
    group_by(.size_bytes)[] | . as $runs | ("write", "read") as $operation
    | def rates($name): [$runs[] | select(.name == $name)[$operation].ops_per_s];
      def share($name): [rates($name), rates("plaintext")] | transpose | map(.[0] / .[1])
          | "\(median | percent) (\(min | percent) to \(max | percent))";
    "\($runs[0].size_bytes) bytes \($operation): plaintext \(rates("plaintext") | median * 10 | round / 10)/s,"
        + " internal TLS \(share("internal")), with HTTPS \(share("both"))"
' "$work/results"
