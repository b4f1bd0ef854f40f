#!/bin/sh
# Tests and lints one crate in the dev profile. Called by `make check P=CRATE [T=FILTER]`.
set -eu
cd "$(dirname "$0")/.."
name=${1#hay-}
filter=$2

crates=$(sed -n 's/^name = "hay-\(.*\)"$/\1/p' Cargo.lock)
if [ -z "$name" ] || ! echo "$crates" | grep -qxF -- "$name"; then
    echo "make check needs P=CRATE, where CRATE is one of: $(echo "$crates" | paste -sd ' ')" >&2
    exit 2
fi

sh scripts/dependency-cache.sh restore debug
if [ "$name" = e2e ]; then
    # The end-to-end tests start target/debug/hay.
    cargo --locked build -p hay-cli -p hay-features
fi
# The tests come first, so that they start as soon after an edit as possible.
HAY_QUICK=1 cargo --locked test -p "hay-$name" --tests -- --skip _in_soak ${filter:+"$filter"}
cargo fmt -p "hay-$name" --check
cargo --locked clippy -p "hay-$name" --all-targets --no-deps -- -D warnings
sh scripts/dependency-cache.sh save debug
