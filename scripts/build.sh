#!/bin/bash
# Checks the tools, and builds `hay`.
#
#   build.sh quick|release    builds target/PROFILE/hay, and points target/hay at it
#   build.sh static           also links the quick build with jemalloc and our own RocksDB, as target/quick/static/hay,
#                             and builds target/quick/hay-component-bench
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/common.sh
mode=$1

profile=quick
build=(sh scripts/cargo-quick.sh build -p hay-cli)
if [ "$mode" = release ]; then
    profile=release
    build=(cargo build --locked --release -p hay-cli)
elif [ "$mode" = static ]; then
    build+=(-p hay-jemalloc -p hay-component-bench --features hay-features/jemalloc)
fi

sh scripts/setup.sh packages
sh scripts/check-space.sh "$mode"
# Without a network, this fails before conda's failure is recorded.
cargo fetch --locked --target "$(rustc --print host-tuple)"
sh scripts/dependency-cache.sh restore "$profile"
rocksdb=static
if [ "$mode" = quick ]; then
    conda_prefix=$(sh scripts/rocksdb.sh conda)
    [ -z "$conda_prefix" ] || rocksdb="link"
fi

# Only the final link needs RocksDB. At a low priority, it uses the cores that the last large crates leave idle.
# A pipeline keeps both in the foreground, so Ctrl-C stops both.
nice -n 19 sh scripts/rocksdb.sh "$rocksdb" >&2 |
    HAY_ROCKSDB_PENDING=1 CARGO_TERM_PROGRESS_WHEN=never "${build[@]}" --lib --message-format=json-render-diagnostics |
    bash scripts/build-progress.sh "$mode"
"${build[@]}" --bins
if [ -n "${conda_prefix:-}" ] && ! "$target/quick/hay" --version >/dev/null; then
    fail "hay does not start with conda's RocksDB: export HAY_ROCKSDB=source, and run this command again"
fi
if [ "$mode" = static ]; then
    mkdir -p "$target/quick/static"
    ln -f "$target/quick/hay-static" "$target/quick/static/hay"
else
    ln -sfn "$profile/hay" "$target/hay"
fi
sh scripts/dependency-cache.sh save "$profile"
