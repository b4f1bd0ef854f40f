#!/bin/bash
# Tests the quick build. Each test belongs to one of the first three modes.
#
#   test.sh short               `make test`: the core crates, and the end-to-end tests in tests/short.txt
#   test.sh interop             `make test-interop`: the tests that need programs from conda-forge
#   test.sh rest                the remainder of `make test-all`, and the Rust lints
#   test.sh rust ARGUMENT...    `cargo test` on the whole workspace, for `make release-check`
#
# The end-to-end tests spend much of their time waiting for processes. They therefore start first, and most unit
# tests are compiled in the idle CPU time at a low priority.
set -u
cd "$(dirname "$0")/.." || exit
. scripts/common.sh
mode=$1
export RUST_TEST_THREADS=${TEST_THREADS:-$(($(nproc) > 6 ? $(nproc) : 6))}

core_crates=(hay-common hay-namespace hay-needle hay-permissions hay-s3)
mapfile -t short_tests < <(grep -o '^[a-z][a-z0-9_:]*' tests/short.txt)
# Selections for cargo.
all=(--workspace --features hay-e2e/interop)
e2e=(-p hay-e2e --features hay-e2e/interop --test e2e)
core=("${core_crates[@]/#/--package=}" --lib)
others=("${all[@]}" "${core_crates[@]/#/--exclude=}" --lib)

if [ "$mode" = rust ]; then
    bash scripts/build.sh static || exit
    export HAY_BINARY=${HAY_BINARY:-$target/quick/static/hay}
    exec sh scripts/cargo-quick.sh test "${all[@]}" --no-fail-fast "${@:2}"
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

logs=$target/logs/$mode
rm -rf "$logs"
mkdir -p "$logs" || exit
. scripts/test-steps.sh

compile() { sh scripts/cargo-quick.sh test --no-run "$@"; }
compile_when_idle() { nice -n 19 sh scripts/cargo-quick.sh test --no-run "$@"; }
rust_tests() {
    sh scripts/cargo-quick.sh test --config 'target."cfg(all())".runner = "scripts/test-runner.sh"' --no-fail-fast "$@"
}
python_tests() { .cache/python/bin/python -B -m pytest --quiet --tb=short --durations=10 "$@"; }
s3_tests() { python_tests tests/system "$@"; }

# A renamed test must not drop out of `make test` unnoticed.
check_short_list() {
    local names filter
    names=$(rust_tests --quiet "${e2e[@]}" -- --list) || return
    for filter in "${short_tests[@]}"; do
        [[ $names = *"$filter"* ]] || fail "ERROR tests/short.txt lists $filter, but no test has that name"
    done
}
short_end_to_end() { step "end-to-end tests" rust_tests "${e2e[@]}" -- --skip interop --skip _in_soak "${short_tests[@]}"; }
core_units() { step "unit tests" rust_tests "${core[@]}" -- --skip interop; }
short() {
    step "list of tests" check_short_list || return
    echo "Running the end-to-end tests. The unit tests write to $logs/core_units.out, which is printed afterwards."
    run_beside core_units short_end_to_end
}

end_to_end() {
    local status=0
    step "end-to-end tests" rust_tests "${e2e[@]}" -- --skip interop --skip _in_soak "${short_tests[@]/#/--skip=}" ||
        status=1
    TMPDIR=$HAY_FAST_TMPDIR step "S3 tests (embedded)" s3_tests -m "not interop and not soak" -k "not test_mirror" ||
        status=1
    return $status
}

# These follow the unit tests, so that both cores stay busy until the end.
other_system_tests() {
    local status=0
    TMPDIR=$HAY_FAST_TMPDIR step "mirror tests" s3_tests -m "not interop and not soak" -k test_mirror || status=1
    step "Python package" python_tests clients/python || status=1
    # PostgreSQL, HTTPS and a cluster, for the tests that depend most on the metadata. `make release-check` runs them all.
    step "S3 tests (postgres)" s3_tests --backend postgres -m "not interop and not soak" \
        -k "test_agreement.py or test_listing.py or test_lock.py or test_objects.py or test_versions.py" || status=1
    return $status
}

# Cargo runs one crate's tests at a time, and many of them wait for timers. Three runs keep the cores busy.
stores=(store:: postgres::)
store_tests() { step "unit tests of the stores" rust_tests "${others[@]}" -- --skip interop "${stores[@]}"; }
released=released_stores_open_and_accept_writes
# Each of these keeps a core busy, so more threads would only starve the other tests.
released_tests() { step "released stores" rust_tests "${others[@]}" -- --test-threads "$(nproc)" $released; }
remaining_tests() {
    step "other unit tests" rust_tests "${others[@]}" -- --skip interop --skip _in_soak --skip $released "${stores[@]/#/--skip=}"
}
other_tests() { run_beside released_tests remaining_tests; }
# Only the HTTP client has an example in its documentation.
doctests() { sh scripts/cargo-quick.sh test -p hay-http-client --doc; }
crates() {
    local status=0
    step "build of the unit tests" compile_when_idle "${others[@]}" --examples || return
    step "compiler and clippy warnings" sh scripts/check-warnings.sh "${all[@]}" --features hay-features/jemalloc \
        --lib --bins --examples --test e2e || status=1
    step doctests doctests || status=1
    run_beside store_tests other_tests || status=1
    other_system_tests || status=1
    return $status
}
rest() {
    step rustfmt cargo fmt --all --check || return
    echo "Running the end-to-end tests. The other tests write to $logs/crates.out, which is printed afterwards."
    run_beside crates end_to_end
}

service_units() {
    step "unit tests with MinIO and CockroachDB" rust_tests "${all[@]}" --lib -- interop &&
        step "console lints" sh scripts/lint-console.sh &&
        step "Helm chart" sh scripts/check-chart.sh &&
        step manual sh scripts/book.sh
}
service_clusters() { step "MinIO, Vault and CockroachDB" rust_tests "${e2e[@]}" -- interop; }
services() { run_beside service_units service_clusters; }
clients() { step "S3 clients" s3_tests -m "interop and not soak"; }
interop() { run_beside services clients; }

case $mode in
    short) build=quick HAY_BINARY=$target/quick/hay ;;
    rest | interop) build=static HAY_BINARY=$target/quick/static/hay ;;
    *) fail "usage: $0 short|rest|interop|rust" ;;
esac
export HAY_BINARY
step build bash scripts/build.sh $build || exit
# The end-to-end tests alone would keep only one core busy.
step "build of the tests" compile "${e2e[@]}" "${core[@]}" || exit
"$mode"
status=$?
sh scripts/dependency-cache.sh save quick

report_steps
if [ "$mode" = short ]; then
    echo "Left out, and run by \`make test-all\`:"
    echo "  - the lints, and the unit tests of all crates except ${core_crates[*]}"
    echo "  - the end-to-end tests that tests/short.txt does not list, such as the web console's and those of full disks"
    echo "  - PostgreSQL and its partitions, mounts, the full S3 suite, the Python package, the Helm chart and the manual"
fi
counts
report_failures
[ $status = 0 ]
