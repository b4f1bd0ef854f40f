#!/bin/bash
# Builds target/PROFILE/hay and points target/hay at it: build.sh ci|release
set -euo pipefail
cd "$(dirname "$0")/.."
profile=$1
target=${CARGO_TARGET_DIR:-target}
build=(cargo build --locked --profile "$profile" -p hay-cli)

sh scripts/setup.sh packages
sh scripts/dependency-cache.sh restore "$profile"
# Only the final link needs RocksDB. At a low priority, it uses the cores that the last large crates leave idle.
# A pipeline keeps both in the foreground, so Ctrl-C stops both.
nice -n 19 sh scripts/setup.sh >&2 | "${build[@]}" --lib
"${build[@]}"
ln -sfn "$profile/hay" "$target/hay"
sh scripts/dependency-cache.sh save "$profile"
