#!/bin/sh
# What a build needs and a fresh Debian 12 lacks: system packages, and RocksDB's static library in a cache outside
# `target`. Safe to run again: does nothing when all is there. `setup.sh tests` adds what only tests need.
set -eu
cd "$(dirname "$0")/.."

packages="g++ cmake libclang-dev"
# Tests of a full disk make a small file system of their own; those of the metadata in PostgreSQL start one; those of the page for uploads a
# browser; those of what is days old a clock that is wrong; and what the README has its readers type needs curl.
[ "${1:-}" != tests ] || packages="$packages curl e2fsprogs mount postgresql python3-venv chromium chromium-driver libfaketime"

missing=""
command -v g++ >/dev/null 2>&1 || missing="g++"
# LevelDB is built by it, as a part of the ordinary build.
command -v cmake >/dev/null 2>&1 || missing="$missing cmake"
# bindgen needs libclang with its headers; the library alone is not enough.
ls /usr/lib/llvm-*/lib/libclang*.so* >/dev/null 2>&1 && ls -d /usr/lib/llvm-*/lib/clang/*/include >/dev/null 2>&1 \
    || missing="$missing libclang-dev"
if [ "${1:-}" = tests ]; then
    command -v curl >/dev/null 2>&1 || missing="$missing curl"
    command -v mkfs.ext4 >/dev/null 2>&1 || [ -x /sbin/mkfs.ext4 ] || missing="$missing e2fsprogs"
    command -v mount >/dev/null 2>&1 || missing="$missing mount"
    ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || missing="$missing postgresql"
    python3 -c 'import venv, ensurepip' 2>/dev/null || missing="$missing python3-venv"
    command -v chromium >/dev/null 2>&1 || missing="$missing chromium"
    command -v chromedriver >/dev/null 2>&1 || missing="$missing chromium-driver"
    ls /usr/lib/*/faketime/libfaketimeMT.so.1 >/dev/null 2>&1 || missing="$missing libfaketime"
fi
if [ -n "$missing" ]; then
    install="apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $packages"
    case "$missing" in
    *postgresql*)
        # The package would make a database of its own and start it. The tests want only the programs.
        common=/etc/postgresql-common
        install="mkdir -p $common && { [ -e $common/createcluster.conf ] || echo create_main_cluster = false >$common/createcluster.conf; } && $install -o Dpkg::Options::=--force-confold"
        ;;
    esac
    if [ "$(id -u)" != 0 ]; then
        echo "Missing:$missing. Install them with:" >&2
        echo "    sudo sh -c '$install'" >&2
        exit 1
    fi
    echo "Installing system packages:$missing"
    log=$(mktemp)
    sh -c "$install" >"$log" 2>&1 || { cat "$log" >&2; rm -f "$log"; exit 1; }
    rm -f "$log"
fi
command -v cargo >/dev/null 2>&1 || { echo "cargo is missing: install Rust 1.95 or later (https://rustup.rs)" >&2; exit 1; }

# RocksDB: about 7 minutes of C++ on two cores, once for each version and compiler.
version=$(sed -n '/^name = "librocksdb-sys"$/{n;s/^version = "\(.*\)"$/\1/p;}' Cargo.lock)
[ -n "$version" ] || { echo "Cargo.lock names no librocksdb-sys: the checkout is damaged" >&2; exit 1; }
compiler=$(g++ -dumpfullversion)-$(uname -m)
cache="${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}/rocksdb-$version-g++$compiler"
# One builds, the others wait for it and find the library there. The lock goes with the process.
if [ ! -f "$cache/librocksdb.a" ]; then
    mkdir -p "$(dirname "$cache")"
    exec 9>"$cache.lock"
    flock 9
fi
if [ ! -f "$cache/librocksdb.a" ]; then
    echo "Building RocksDB $version once into $cache: about 7 minutes on 2 cores."
    source=$(cargo metadata --locked --format-version 1 | tr , '\n' \
        | sed -n 's|^"manifest_path":"\(.*/librocksdb-sys-[^/]*\)/Cargo.toml".*|\1|p')
    [ -n "$source" ] || { echo "cargo does not say where the sources of librocksdb-sys are" >&2; exit 1; }
    rm -rf "$cache.build"
    mkdir -p "$cache.build"
    cp -R "$source" "$cache.build/source"
    chmod -R u+w "$cache.build/source"
    # The crate compiles its list of files one by one, and two thirds of that time goes into reading the same headers. In
    # sixteen groups, as RocksDB's own `make unity` does with all of them at once, it takes a third.
    (
        cd "$cache.build/source"
        mkdir rocksdb/groups
        grep '[.]cc' rocksdb_lib_sources.txt | grep -v util/build_version.cc | tr -d ' \r' | sed 's/.*/#include "&"/' >groups
        split -n l/16 --additional-suffix=.cc groups rocksdb/groups/
        (cd rocksdb && ls groups/*.cc) >rocksdb_lib_sources.txt
        printf '\n[workspace]\n' >>Cargo.toml
    )
    cp Cargo.lock "$cache.build/source/Cargo.lock"
    # The optimisation that RocksDB's own build takes, and no debug information.
    ROCKSDB_COMPILE=1 CARGO_PROFILE_RELEASE_OPT_LEVEL=2 cargo build --release --manifest-path "$cache.build/source/Cargo.toml" \
        --no-default-features --features bindgen-runtime,lz4,zstd --target-dir "$cache.build" 9>&-
    built=$(find "$cache.build/release/build" -name librocksdb.a | head -n 1)
    [ -n "$built" ] || { echo "the build left no librocksdb.a in $cache.build" >&2; exit 1; }
    mkdir -p "$cache"
    # Whole or not there, whenever this ends.
    cp "$built" "$cache/librocksdb.a.$$"
    mv "$cache/librocksdb.a.$$" "$cache/librocksdb.a"
    rm -rf "$cache.build"
fi
exec 9>&-
mkdir -p .cache
ln -sfn "$cache" .cache/rocksdb

# A public client of tus, which a test has upload a file.
if [ "${1:-}" = tests ]; then
    tus=$(dirname "$cache")/tuspy-1.1.0
    if [ ! -f "$tus/whole" ]; then
        echo "Installing tuspy, a client of tus, into $tus"
        python3 -m venv --clear "$tus"
        "$tus/bin/pip" install --quiet --disable-pip-version-check tuspy==1.1.0
        touch "$tus/whole"
    fi
    ln -sfn "$tus" .cache/tus
fi
