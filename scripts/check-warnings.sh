#!/bin/sh
# Fails if the compiler or clippy warned about a part of the quick build: check-warnings.sh CARGO_ARGUMENT...
# Cargo repeats the warnings of crates that are up to date, so this compiles nothing twice.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
[ "$(clippy-driver --rustc --version)" = "$(rustc --version)" ] || fail "Install clippy for $(rustc --version)"
messages=$(sh scripts/cargo-quick.sh test "$@" --no-run --quiet --message-format=json)
case $messages in
    *'"reason":"compiler-message"'*)
        sh scripts/cargo-quick.sh test "$@" --no-run --quiet
        fail "ERROR The compiler or clippy reported the warnings above"
        ;;
esac
