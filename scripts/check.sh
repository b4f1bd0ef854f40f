#!/bin/sh
# Tests and lints one crate on the quick build. Called by `make check P=CRATE [T=FILTER]`.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
name=${1#hay-}
filter=$2

crates=$(sed -n 's/^name = "hay-\(.*\)"$/\1/p' Cargo.lock)
if [ -z "$name" ] || ! echo "$crates" | grep -qxF -- "$name"; then
    echo "make check needs P=CRATE, where CRATE is one of: $(echo "$crates" | paste -sd ' ')" >&2
    exit 2
fi

case $name in
    # Their tests start PostgreSQL and other programs.
    e2e | filer | gateway | real-postgres) sh scripts/setup.sh tests ;;
    *) sh scripts/setup.sh lints ;;
esac
sh scripts/dependency-cache.sh restore quick
export HAY_INCREMENTAL=1
set -- -p "hay-$name" --tests
if [ "$name" = e2e ]; then
    bash scripts/build.sh static
    export HAY_BINARY="${HAY_BINARY:-$target/quick/static/hay}"
    set -- "$@" --features hay-e2e/interop
fi
# The tests come first, so that they start as soon after an edit as possible.
HAY_QUICK=1 sh scripts/cargo-quick.sh test "$@" -- --skip interop --skip _in_soak ${filter:+"$filter"}
cargo fmt -p "hay-$name" --check
sh scripts/check-warnings.sh "$@" --bins --examples
sh scripts/dependency-cache.sh save quick
