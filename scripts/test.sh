#!/bin/bash
# Builds, tests and lints the workspace. Called by `make test`.
# `test.sh interop`, called by `make test-interop`, runs only the tests that need programs from conda-forge.
#
# The end-to-end tests spend much of their time waiting for processes. They therefore start as soon as `hay` is
# built, and the remaining builds use the idle CPU time at a low priority.
set -u
cd "$(dirname "$0")/.." || exit
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc-ci.sh
export RUST_TEST_THREADS=${TEST_THREADS:-$(($(nproc) > 6 ? $(nproc) : 6))}
# Every command selects the whole workspace. Another selection would change features and rebuild crates.
all=(--locked --profile ci --workspace --features "hay-bucket/interop,hay-e2e/interop")
logs=${CARGO_TARGET_DIR:-target}/ci

s3_tests() { HAY_BINARY=$logs/hay .cache/python/bin/python -B -m pytest --quiet --tb=short tests/s3 "$@"; }

if [ "${1:-}" = interop ]; then
    sh scripts/dependency-cache.sh restore ci || exit
    cargo build "${all[@]}" --bins --test e2e || exit
    cargo test "${all[@]}" --lib --test e2e --no-fail-fast interop || exit
    s3_tests -m "interop and not soak"
    exit
fi

# run_beside LOG BACKGROUND FOREGROUND: runs two functions at once, and prints the first one's output afterwards.
# A pipeline keeps both in the foreground, so Ctrl-C stops both. The delay lets the second one take and release
# cargo's lock before a long build takes it.
run_beside() {
    { sleep 3; "$2"; } >"$1" 2>&1 | "$3"
    local statuses=("${PIPESTATUS[@]}")
    cat "$1"
    [ "${statuses[*]}" = "0 0" ]
}

# step NAME COMMAND...: if the command fails, records the name, and the name, seed and message of each failed test.
# The record is printed last, because a CI service may keep only the end of the output.
step() {
    local output=$logs/$1.log
    "${@:2}" 2>&1 | tee "$output"
    [ "${PIPESTATUS[0]}" = 0 ] && return
    {
        echo "FAILED: $1"
        sed -nE '/^(---- .* stdout ----|seed: |FAILED |ERROR )/p; /^thread .* panicked at /{N;p}' "$output" |
            tr -cd '[:print:]\n' | cut -c 1-400 | head -n 16 | sed 's/^/  /'
    } >>"$logs/failed"
    return 1
}

end_to_end() {
    local status=0 backend
    step "end-to-end tests" cargo test "${all[@]}" --test e2e -- --skip interop || status=1
    for backend in embedded postgres; do
        step "S3 tests ($backend)" s3_tests --backend $backend -m "not interop and not soak" || status=1
    done
    return $status
}

unit_tests() { step "unit tests" cargo test "${all[@]}" --lib --no-fail-fast -- --skip interop; }
clippy() { step "lints" nice -n 19 cargo clippy "${all[@]}" --all-targets -- -D warnings; }

crates() {
    step "build of the unit tests" nice -n 19 cargo test "${all[@]}" --lib --no-run &&
        run_beside "$logs/clippy.log" clippy unit_tests
}

cargo fmt --all --check || exit
sh scripts/dependency-cache.sh restore ci || exit
cargo build "${all[@]}" --bins --test e2e || exit

: >"$logs/failed"
echo "Running the end-to-end tests. The other tests write to $logs/crates.log, which is printed afterwards."
run_beside "$logs/crates.log" crates end_to_end
status=$?
step doctests cargo test "${all[@]}" --doc || status=1
sh scripts/dependency-cache.sh save ci

if [ $status != 0 ]; then
    cat "$logs/failed" >&2
    echo "To repeat one test with the same build:" >&2
    echo "  RUSTC_WORKSPACE_WRAPPER=\$PWD/scripts/rustc-ci.sh cargo test ${all[*]} --tests TEST_NAME" >&2
    exit 1
fi
echo "All tests and lints passed."
