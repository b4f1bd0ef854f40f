#!/bin/bash
# Builds, tests and lints the workspace. Called by `make test`.
#
# The end-to-end tests spend much of their time waiting for processes. They therefore start as soon as `hay` is
# built, and the remaining builds use the idle CPU time at a low priority.
set -u
cd "$(dirname "$0")/.." || exit
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc-ci.sh
threads=${TEST_THREADS:-$(($(nproc) > 6 ? $(nproc) : 6))}
# Every command selects the whole workspace. Another selection would change features and rebuild crates.
all=(--locked --profile ci --workspace)

end_to_end() {
    RUST_TEST_THREADS=$threads cargo test "${all[@]}" --test e2e
}

crates_and_clippy() {
    local status=0
    nice -n 19 cargo test "${all[@]}" --lib --no-run || return
    RUST_TEST_THREADS=$threads cargo test "${all[@]}" --lib --no-fail-fast || status=1
    cargo test "${all[@]}" --doc || status=1
    nice -n 19 cargo clippy "${all[@]}" --all-targets -- -D warnings || status=1
    return $status
}

cargo fmt --all --check || exit
sh scripts/dependency-cache.sh restore ci || exit
cargo build "${all[@]}" --bins --test e2e || exit

log=${CARGO_TARGET_DIR:-target}/ci/crates.log
echo "Running the end-to-end tests. The other tests and clippy write to $log, which is printed afterwards."
# A pipeline keeps both sides in the foreground, so Ctrl-C stops both. The delay lets the end-to-end tests take
# and release cargo's lock before the long build takes it.
{ sleep 5; crates_and_clippy; } >"$log" 2>&1 | end_to_end
statuses=("${PIPESTATUS[@]}")
cat "$log"
sh scripts/dependency-cache.sh save ci

if [ "${statuses[*]}" != "0 0" ]; then
    [ "${statuses[1]}" = 0 ] || echo "FAILED: the end-to-end tests" >&2
    [ "${statuses[0]}" = 0 ] || echo "FAILED: the tests of a crate, or clippy; see $log" >&2
    echo "To repeat one test with the same build:" >&2
    echo "  RUSTC_WORKSPACE_WRAPPER=\$PWD/scripts/rustc-ci.sh cargo test --profile ci --workspace --tests TEST_NAME" >&2
    exit 1
fi
echo "All tests and lints passed."
