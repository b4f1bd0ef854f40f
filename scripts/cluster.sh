#!/bin/sh
# Starts a cluster on loopback, checks that it works, and keeps it running. Called by `make cluster`.
# MASTERS, VOLUME_SERVERS, FILERS and GATEWAYS set the process counts, and REPLICAS the replicas per volume.
set -eu
cd "$(dirname "$0")/.."
. scripts/trial.sh
dir=$DIR
masters=${MASTERS:-3}
volume_servers=${VOLUME_SERVERS:-3}
filers=${FILERS:-1}
gateways=${GATEWAYS:-2}
port=${PORT:-7100}
work=$(mktemp -d)
started=""
roles=""

# In start order. They stop in reverse order, so each process outlives those that depend on it.
finish() {
    status=$?
    trap - EXIT TERM HUP
    trap '' INT
    for pid in $started; do
        kill -TERM "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    rm -rf "$work"
    exit "$status"
}
trap finish EXIT
trap 'exit 130' INT
trap 'exit 143' TERM
trap 'exit 129' HUP

# start NAME ARGUMENTS: logs to DIR/NAME.log. The process is detached, so only this script receives Ctrl-C.
start() {
    name=$1
    shift
    setsid "$hay" "$@" --cluster-key "$dir/cluster.key" >>"$dir/$name.log" 2>&1 9>&- &
    started="$! $started"
    roles="$roles $name:$!"
    echo "  $name	pid $!	log $dir/$name.log"
}

# Prints the roles that have exited. A child that has not been reaped still exists as a zombie.
ended() {
    for role in $roles; do
        case $(sed -n 's/^State:[[:space:]]*\(.\).*/\1/p' "/proc/${role##*:}/status" 2>/dev/null) in
            "" | Z | X) printf '%s ' "${role%%:*}" ;;
        esac
    done
}

mkdir -p "$dir"
exec 9>"$dir/lock"
flock -n 9 || { echo "A cluster runs in $dir already: stop it first, or name another directory with CLUSTER_DIR" >&2; exit 1; }
each() {
    n=1
    while [ "$n" -le "$1" ]; do
        printf '%s127.0.0.1:%d' "$([ "$n" -gt 1 ] && echo ,)" $(($2 + n))
        n=$((n + 1))
    done
}
at_masters=$(each "$masters" "$port")
at_filers=$(each "$filers" "$((port + 30))")
at_others="$(each "$volume_servers" $((port + 10))),$(each "$gateways" $((port + 40)))"
at_operations="$(each "$masters" $((port + 50))),$(each "$volume_servers" $((port + 60))),$(each "$filers" $((port + 80)))"
# shellcheck disable=SC2046
prepare "Stop the program that uses it, or choose other ports: make cluster PORT=$((port + 100))" \
    $(echo "$at_masters,$at_filers,$at_others,$at_operations" | tr , ' ') 9>&-
[ -e "$dir/cluster.key" ] || "$hay" cluster new-key "$dir/cluster.key"

echo "Starting:"
n=1
while [ "$n" -le "$masters" ]; do
    peers=""
    [ "$masters" -eq 1 ] || peers="--peers $at_masters"
    # shellcheck disable=SC2086
    start "master-$n" master --dir "$dir/master-$n" --listen "127.0.0.1:$((port + n))" --replicas "${REPLICAS:-2}" \
        --operations "127.0.0.1:$((port + 50 + n))" $peers
    n=$((n + 1))
done
n=1
while [ "$n" -le "$volume_servers" ]; do
    start "volume-server-$n" volume-server --dir "$dir/volume-server-$n" --listen "127.0.0.1:$((port + 10 + n))" \
        --masters "$at_masters" --rack "rack-$n" --operations "127.0.0.1:$((port + 60 + n))"
    n=$((n + 1))
done
n=1
while [ "$n" -le "$filers" ]; do
    peers=""
    [ "$filers" -eq 1 ] || peers="--peers $at_filers"
    # The first directory has no number, for compatibility with existing clusters.
    name=filer$([ "$n" -eq 1 ] || echo "-$n")
    # shellcheck disable=SC2086
    start "$name" filer --dir "$dir/$name" --listen "127.0.0.1:$((port + 30 + n))" --masters "$at_masters" \
        --gateway "http://127.0.0.1:$((port + 41))" --operations "127.0.0.1:$((port + 80 + n))" $peers
    n=$((n + 1))
done
n=1
while [ "$n" -le "$gateways" ]; do
    start "gateway-$n" gateway --http "127.0.0.1:$((port + 40 + n))" --masters "$at_masters" --filers "$at_filers" \
        --spill-dir "$dir/gateway-$n"
    n=$((n + 1))
done

export HAY_CREDENTIALS="$dir/filer/credentials.toml"
HAY_SERVER=$(each "$gateways" "$((port + 40))" | sed 's|127|http://127|g')
export HAY_SERVER
left=30
until "$hay" wait --timeout 2s 2>"$work/wait.err"; do
    left=$((left - 1))
    gone=$(ended)
    if [ "$left" -le 0 ] || [ -n "$gone" ]; then
        cat "$work/wait.err" >&2
        echo "The cluster did not come up.${gone:+ Ended: $gone} The end of each log:" >&2
        tail -n 3 "$dir"/*.log >&2
        exit 1
    fi
done

echo
echo "Storing the project's files by one gateway, reading them back by the other, and comparing:"
copy_sources "$work/sources"
"$hay" put --server "http://127.0.0.1:$((port + 41))" -r "$work/sources" /haystore
"$hay" get --server "http://127.0.0.1:$((port + 40 + gateways))" -r /haystore "$work/back"
diff -r "$work/sources" "$work/back"
echo "$(find "$work/sources" -type f | wc -l) files went in and came out byte for byte."
describe_build
if [ -n "$ONCE" ]; then
    exit 0
fi

echo
echo "Gateways are at      http://127.0.0.1:$((port + 41)) and the ports after it"
echo "The credentials are  $HAY_CREDENTIALS"
echo "Try, in another terminal:"
echo "    export HAY_CREDENTIALS=$HAY_CREDENTIALS HAY_SERVER=$HAY_SERVER"
echo "    $hay_as_typed cluster status"
echo "    $hay_as_typed cluster members"
echo "    kill -9 the process of a volume server, and keep reading and writing"
echo "Ctrl-C stops it; what is stored stays in $dir."
told=""
while sleep 2; do
    gone=$(ended)
    if [ "$gone" != "$told" ]; then
        [ -z "$gone" ] || echo "Ended: $gone(logs are in $dir)"
        told=$gone
    fi
done
