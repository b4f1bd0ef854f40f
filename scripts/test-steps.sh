# shellcheck shell=bash
# Runs the steps of scripts/test.sh and reports their results. The caller sets `logs` to an empty directory.
: "${logs:?}"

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

slowest_tests() {
    awk '$1 == "test" && $3 == "waited" { waited[$2] = $4 }
        $1 == "test" && $NF ~ /^<.*s>$/ { printf "%6d s  %s\n", substr($NF, 2) - waited[$2], $2 }
        $2 == "call" && $1 ~ /s$/ { printf "%6d s  %s\n", $1, $3 }' "$logs"/*.log | sort -rn | head -n 15
}

# Rust's test runner counts a test that could not run as passed. Such a test prints this line.
skipped_tests() { grep -ahoE 'SKIPPED [a-z0-9_]+::.*' "$logs"/*.log; }

# Adds up the last lines of Rust's test runner and of pytest.
counts() {
    awk -v skipped="$(skipped_tests | wc -l)" '
        /^test result: / || /^[0-9]+ (passed|failed|skipped).* in [0-9.]+s/ {
            gsub(/[,;]/, "")
            for (i = 2; i <= NF; i++) count[$i] += $(i - 1)
        }
        END {
            failed = count["failed"] + count["error"] + count["errors"]
            printf "%d passed, %d failed, %d skipped\n", count["passed"] - skipped, failed, count["skipped"] + skipped
        }' "$logs"/*.log
}

report_steps() {
    echo "Slowest tests:"
    slowest_tests
    echo "Steps, some of which ran at the same time ($SECONDS s in all):"
    cat "$logs/times"
    grep -ahoE 'SKIPPED .*' "$logs"/*.log
}

report_failures() {
    [ -s "$logs/failed" ] || return 0
    cat "$logs/failed"
    echo "To repeat one Rust test with the same build:"
    echo "  scripts/cargo-quick.sh test -p hay-CRATE --lib TEST_NAME"
    echo "  HAY_BINARY=$HAY_BINARY scripts/cargo-quick.sh test -p hay-e2e --features interop --test e2e TEST_NAME"
}
