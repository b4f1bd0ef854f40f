#!/bin/bash
# Builds, tests and lints the workspace. Called by `make test`.
# `test.sh interop`, called by `make test-interop`, runs only the tests that need programs from conda-forge.
# `test.sh rust ARGUMENT...`, called by `make release-check`, runs `cargo test` on the same build.
#
# The end-to-end tests spend much of their time waiting for processes. They therefore start as soon as `hay` is
# built, and the remaining builds use the idle CPU time at a low priority.
set -u
cd "$(dirname "$0")/.." || exit
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc-ci.sh
export RUST_TEST_THREADS=${TEST_THREADS:-$(($(nproc) > 6 ? $(nproc) : 6))}
# All commands must enable the same features, or they would rebuild crates.
options=(--locked --profile ci --features "hay-bucket/interop,hay-filer/interop,hay-e2e/interop")
all=("${options[@]}" --workspace)
# This selection has those features too. Its unit tests fill the cores while the last crates of `hay` compile.
first=("${options[@]}" -p hay-cli -p hay-e2e -p hay-bucket -p hay-filer -p hay-volume-server)
logs=${CARGO_TARGET_DIR:-target}/ci/logs

if [ "${1:-}" = rust ]; then
    sh scripts/dependency-cache.sh restore ci || exit
    exec cargo test "${all[@]}" --no-fail-fast "${@:2}"
fi

# Tests that do not depend on the kind of file system keep their files in /dev/shm, if it has 8 GiB free.
export HAY_FAST_TMPDIR=${TMPDIR:-/tmp}
if [ -z "${TMPDIR:-}${HAY_KEEP:-}" ] && [ "$(df -k --output=avail /dev/shm | tail -n 1)" -ge $((8 << 20)) ] &&
    ! grep -q ' /dev/shm .*noexec' /proc/mounts; then
    HAY_FAST_TMPDIR=$(mktemp -d /dev/shm/hay.XXXXXX) || exit
    trap 'rm -rf "$HAY_FAST_TMPDIR"' EXIT
    # PostgreSQL runs as another user.
    chmod 755 "$HAY_FAST_TMPDIR"
fi

# run_beside BACKGROUND FOREGROUND: runs two functions at once, and prints the first one's output afterwards.
# A pipeline keeps both in the foreground, so Ctrl-C stops both. The delay lets the second one take and release
# cargo's lock before a long build takes it.
run_beside() {
    { sleep 3; "$1"; } >"$logs/$1.out" 2>&1 | "$2"
    local statuses=("${PIPESTATUS[@]}")
    cat "$logs/$1.out"
    [ "${statuses[*]}" = "0 0" ]
}

# step NAME COMMAND...: records the command's time. If it fails, also records the name, seed and message of each
# failed test. The records are printed last, because a CI service may keep only the end of the output.
step() {
    local output=$logs/$1.log start=$SECONDS status
    "${@:2}" 2>&1 | tee "$output"
    status=${PIPESTATUS[0]}
    printf '%6d s  %s (from %d s)\n' $((SECONDS - start)) "$1" "$start" >>"$logs/times"
    [ "$status" = 0 ] && return
    {
        echo "FAILED: $1"
        sed -nE '/^(---- .* stdout ----|seed: |FAILED |ERROR )/p; /^thread .* panicked at /{N;p}' "$output" |
            tr -cd '[:print:]\n' | cut -c 1-400 | head -n 16 | sed 's/^/  /'
    } >>"$logs/failed"
    return 1
}

rust_tests() {
    cargo --config 'target."cfg(all())".runner = "scripts/test-runner.sh"' test "${all[@]}" --no-fail-fast "$@"
}

python_tests() {
    HAY_BINARY=$logs/../hay .cache/python/bin/python -B -m pytest --quiet --tb=short --durations=10 "$@"
}
s3_tests() { python_tests tests/s3 "$@"; }

slowest_tests() {
    awk '$1 == "test" && $3 == "waited" { waited[$2] = $4 }
        $1 == "test" && $NF ~ /^<.*s>$/ { printf "%6d s  %s\n", substr($NF, 2) - waited[$2], $2 }
        $2 == "call" && $1 ~ /s$/ { printf "%6d s  %s\n", $1, $3 }' "$logs"/*.log | sort -rn | head -n 15
}

finish() {
    echo "Slowest tests:"
    slowest_tests
    echo "Steps, some of which ran at the same time ($SECONDS s in all):"
    cat "$logs/times"
    if [ -s "$logs/failed" ]; then
        cat "$logs/failed" >&2
        echo "To repeat one Rust test with the same build:" >&2
        echo "  RUSTC_WORKSPACE_WRAPPER=\$PWD/scripts/rustc-ci.sh cargo test ${all[*]} --tests TEST_NAME" >&2
    fi
    [ "$1" = 0 ] && echo "All tests and lints passed."
}

end_to_end() {
    local status=0
    step "end-to-end tests" rust_tests --test e2e -- --skip interop --skip _in_soak || status=1
    TMPDIR=$HAY_FAST_TMPDIR step "S3 tests (embedded)" s3_tests -m "not interop and not soak" || status=1
    step "Python package" python_tests clients/python || status=1
    # PostgreSQL, HTTPS and a cluster, for the tests that depend most on the metadata. `make release-check` runs them all.
    step "S3 tests (postgres)" s3_tests --backend postgres -m "not interop and not soak" \
        -k "test_agreement.py or test_listing.py or test_lock.py or test_objects.py or test_versions.py" || status=1
    return $status
}

# Cargo runs one crate's tests at a time, and many of them wait for timers. Three runs keep the cores busy.
stores=(store:: postgres::)
longest=released_stores_open_and_accept_writes
store_tests() { step "unit tests of the stores" rust_tests --lib -- --skip interop "${stores[@]}"; }
# Only the HTTP client has an example in its documentation.
doctests() { cargo test "${first[@]}" -p hay-http-client --doc; }
longest_test() { step "released stores" rust_tests --lib -- $longest && step doctests doctests; }
remaining_tests() { step "other unit tests" rust_tests --lib -- --skip interop --skip $longest "${stores[@]/#/--skip=}"; }
other_tests() { run_beside longest_test remaining_tests; }
crates() {
    step "build and clippy of the unit tests" nice -n 19 cargo test "${all[@]}" --lib --examples --no-run &&
        run_beside store_tests other_tests
}

service_units() {
    step "unit tests with MinIO and CockroachDB" rust_tests --lib -- interop &&
        step "console lints" sh scripts/lint-console.sh &&
        step "Helm chart" sh scripts/check-chart.sh
}
service_clusters() { step "MinIO, Vault and CockroachDB" rust_tests --test e2e -- interop; }
services() { run_beside service_units service_clusters; }
clients() { step "S3 clients" s3_tests -m "interop and not soak"; }

[ "${1:-}" = interop ] || cargo fmt --all --check || exit
sh scripts/dependency-cache.sh restore ci || exit
rm -rf "$logs"
mkdir -p "$logs"
step build cargo build "${first[@]}" --bins --tests || exit

if [ "${1:-}" = interop ]; then
    run_beside services clients
    finish $?
    exit
fi
# The same selection as the build's, so that cargo only reports where the libraries are.
step "released API" .cache/python/bin/python -B -m scripts.released_api -- "${first[@]}" --bins --tests || exit
echo "Running the end-to-end tests. The other tests write to $logs/crates.out, which is printed afterwards."
run_beside crates end_to_end
status=$?
sh scripts/dependency-cache.sh save ci
finish $status
