#!/bin/sh
# Builds `hay` of an earlier commit once into the build cache, and links .cache/old-hay to it: build-commit.sh COMMIT
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
commit=$(git rev-parse --quiet --verify --short=12 "$1^{commit}") || {
    echo "Commit $1 is not in this checkout: run 'git fetch --unshallow', or set HAY_OLD_BINARY" >&2
    exit 1
}
binary=$cache/hay-$commit
sh scripts/setup.sh
exec 9>"$binary.lock"
flock 9

rocksdb_version() {
    grep -A1 '^name = "librocksdb-sys"$' "$1/Cargo.lock"
}

# profiles 1|0 FILE: prints the build profiles of a Cargo.toml, or all the rest.
profiles() {
    awk -v wanted="$1" '/^\[/ { inside = /^\[profile/ } inside + 0 == wanted' "$2"
}

if [ ! -x "$binary" ]; then
    echo "Compiling commit $commit once into $binary"
    work=$binary.build
    trap 'rm -rf "$work"' EXIT
    trap 'exit 130' INT TERM
    rm -rf "$work"
    mkdir -p "$work/.cache"
    git archive "$commit" | tar -x -C "$work"
    # The sources and the lock file are the commit's. The current build settings let it reuse cached libraries.
    { git show "$commit:Cargo.toml" | profiles 0 -; profiles 1 Cargo.toml; } >"$work/Cargo.toml"
    if [ "$(rocksdb_version .)" = "$(rocksdb_version "$work")" ]; then
        cp .cargo/config.toml "$work/.cargo/"
        cp -P .cache/rocksdb "$work/.cache/"
    else
        sh "$work/scripts/setup.sh"
    fi
    cp scripts/cargo-quick.sh scripts/rustc-quick.sh scripts/quick.cmake scripts/rocksdb.sh scripts/common.sh "$work/scripts/"
    export CARGO_TARGET_DIR="$work/target" HAY_COMMIT="$commit" HAY_ROCKSDB=source
    sh scripts/dependency-cache.sh restore quick
    sh "$work/scripts/cargo-quick.sh" build -p hay-cli --bin hay
    mv "$work/target/quick/hay" "$binary"
fi
ln -sfn "$binary" .cache/old-hay
