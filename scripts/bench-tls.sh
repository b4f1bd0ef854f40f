#!/bin/sh
# Measures the cost of TLS: bench-tls.sh [HAY]. Needs openssl, curl and jq.
# Three clusters (plaintext, internal TLS, internal TLS and HTTPS) take turns to write and read the same files.
set -eu
hay=${1:-target/release/hay}
rounds=${ROUNDS:-11}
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
    echo "/proc/$!/stat" >>"$dir/processes"
}

# start_cluster NAME PORT MODE SCHEME [GATEWAY_FLAG…]: a master, two volume servers, a filer and a gateway.
start_cluster() {
    dir=$work/$1 at=127.0.0.1:$2 mode=$3 scheme=$4
    shift 4
    mkdir "$dir"
    echo "$scheme://${at}5/api/nfs/files" >"$dir/url"
    start master --dir "$dir/master" --listen "${at}1" --replicas 2
    for n in 2 3; do
        start volume-server --dir "$dir/volume-$n" --listen "$at$n" --masters "${at}1"
    done
    start filer --dir "$dir/filer" --listen "${at}4" --masters "${at}1" --gateway "$scheme://${at}5"
    start gateway --http "${at}5" --masters "${at}1" --filers "${at}4" "$@"
    "$hay" wait --credentials "$dir/filer/credentials.toml" --timeout 1m || { cat "$work/log" >&2; exit 1; }
    sed -n 's/^token = "\(.*\)"/Authorization: Bearer \1/p' "$dir/filer/credentials.toml" >"$dir/header"
}

start_cluster plaintext 741 off http
start_cluster internal 742 required http
start_cluster both 743 required https --tls-cert "$work/tls.crt" --tls-key "$work/tls.key"

# The CPU time of the cluster in $dir, in clock ticks.
cpu_ticks() {
    xargs cat <"$dir/processes" | awk '{ sum += $14 + $15 } END { print sum }'
}

# measure OPERATION CURL_ARGUMENT…: transfers $count files, and records the wall and CPU time for each.
measure() {
    operation=$1
    shift
    ticks=$(cpu_ticks) started_ns=$(date +%s%N)
    curl --no-progress-meter --fail --fail-early --http1.1 --noproxy '*' --cacert "$work/tls.crt" \
        --header "@$dir/header" --parallel --parallel-immediate --parallel-max "$clients" "$@" >/dev/null
    printf '{"work": "%s", "name": "%s", "count": %d, "ns": %d, "ticks": %d}\n' "$size $operation" "$name" \
        "$count" $(($(date +%s%N) - started_ns)) $(($(cpu_ticks) - ticks)) >>"$work/results"
}

# compare SIZE COUNT CLIENTS: writes and reads the same new files in each cluster.
compare() {
    size=$1 count=$2 clients=$3
    rm -rf "$work/files"
    mkdir "$work/files"
    head -c $(($(numfmt --from=iec "$size") * count)) /dev/urandom | split -b "$size" -d -a 4 - "$work/files/"
    files="[0000-$(printf %04d $((count - 1)))]"
    for name in $(shuf -e plaintext internal both); do
        dir=$work/$name
        url=$(cat "$dir/url")/$size-$round
        measure write --upload-file "$work/files/$files" "$url/"
        measure read "$url/$files"
    done
}

for round in $(seq "$rounds"); do
    echo "round $round of $rounds" >&2
    compare 4K 3000 16
    compare 64M 4 4
done

jq --raw-output --slurp --argjson hertz "$(getconf CLK_TCK)" '
    def quantile($q): sort | .[length * $q | floor];
    def percent($q): quantile($q) * 100 | round | "\(.)%";
    group_by(.work)[] | . as $runs
    | def of($name): [$runs[] | select(.name == $name)];
      def cpu($name): of($name) | map(.ticks / $hertz / .count * 1e6) | quantile(0.5) | round;
      def share($name): [of("plaintext"), of($name)] | transpose | map(.[0].ns / .[1].ns)
          | "\(percent(0.5)) (\(percent(0.25)) to \(percent(0.75))), \(cpu($name)) µs";
    "\(.[0].work): plaintext \(of("plaintext") | map(.count / .ns * 1e10) | quantile(0.5) | round / 10)/s,"
        + " \(cpu("plaintext")) µs; internal TLS \(share("internal")); with HTTPS \(share("both"))"
' "$work/results"
