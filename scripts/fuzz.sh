#!/bin/sh
# fuzz.sh SECONDS JOBS [TARGET...]: runs the targets in tests/fuzz. Called by `make fuzz`.
set -eu
cd "$(dirname "$0")/.."
work=${CARGO_TARGET_DIR:-target}/fuzz
host=$(rustc --print host-tuple)

# fuzz.sh --run SECONDS TARGET. Unlike `cargo fuzz run`, this writes nothing into the source tree.
if [ "$1" = --run ]; then
    dir=$work/$3
    export HAY_FUZZ_CORPUS="$dir/corpus"
    mkdir -p "$HAY_FUZZ_CORPUS"
    case $3 in
        archive | blocks | credentials | environment | forwarded | needle) dictionary= ;;
        offsite | patterns | recipe | settings) dictionary= ;;
        *) dictionary=$work/s3.dict ;;
    esac
    if "$work/$host/release/$3" -max_total_time="$2" -max_len=8192 -timeout=20 -rss_limit_mb=1024 \
        ${dictionary:+"-dict=$dictionary"} -artifact_prefix="$dir/" "$HAY_FUZZ_CORPUS" >"$dir/log" 2>&1; then
        echo "$3: $(tail -n 1 "$dir/log")"
        exit
    fi
    tail -n 20 "$dir/log" | cut -c 1-400 >&2
    echo "FAILED: $3; see $dir/log. To repeat: $work/$host/release/$3 INPUT_FILE" >&2
    exit 1
fi

seconds=$1 jobs=$2
shift 2
targets=${*:-$(basename -s .rs tests/fuzz/src/bin/*.rs)}
case $targets in
    *offsite*) features=libfuzzer,offsite ;;
    *) features=libfuzzer ;;
esac
# Sanitizers need a nightly compiler, but coverage does not. `cfg(fuzzing)` would change tokio and h2.
for target in $targets; do
    CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_OPT_LEVEL=1 RUSTFLAGS=-Cdebuginfo=0 \
        .cache/cargo-fuzz/bin/cargo-fuzz build --fuzz-dir tests/fuzz --target "$host" --target-dir "$work" \
        --sanitizer none --no-cfg-fuzzing --no-default-features --features "$features" "$target"
done
# The dictionary is made of the parsers' string literals, so it cannot become outdated.
grep -rhoE '"[A-Za-z0-9$;][A-Za-z0-9$:;=/{}_-]{2,60}"' crates/s3/src | sort -u >"$work/s3.dict"
echo "Fuzzing each target for $seconds s, $jobs at a time."
echo "$targets" | xargs -n 1 -P "$jobs" sh scripts/fuzz.sh --run "$seconds"
