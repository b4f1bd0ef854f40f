#!/bin/sh
# Provides RocksDB's library in the build cache.
#
#   rocksdb.sh link      links .cache/rocksdb to the directory of the static library
#   rocksdb.sh static    also compiles that library, unless it exists
#   rocksdb.sh conda     installs conda-forge's shared library and prints its prefix, or prints nothing
#
# To reuse the static library in `cargo install`, set ROCKSDB_LIB_DIR=$PWD/.cache/rocksdb and ROCKSDB_STATIC=1.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh

# The crate's version ends with RocksDB's, as in 0.19.0+11.8.1.
version=$(sed -n '/^name = "librocksdb-sys"/{n;s/^version = "\(.*\)".*/\1/p;}' Cargo.lock)
[ -n "$version" ] || fail "Cargo.lock names no librocksdb-sys: the checkout is damaged"
compiler=g++$(g++ -dumpfullversion)-$(uname -m)
mkdir -p "$cache" || fail "Cannot create the build cache $cache: set HAY_BUILD_CACHE to a writable directory"

link_static() {
    # RocksDB is compiled once for each version, compiler and build script.
    static=$cache/rocksdb-$version-$compiler-$(sha256sum <scripts/build-rocksdb.sh | cut -c1-8)
    mkdir -p "$static" .cache
    [ "$(readlink .cache/rocksdb)" = "$static" ] || ln -sfn "$static" .cache/rocksdb
    # The linker searches this directory first, and so takes the static C++ library too. The shared one of a compiler
    # that is newer than the system's is missing where packages and images run.
    archive=$(g++ -print-file-name=libstdc++.a)
    [ ! -f "$archive" ] || [ -e "$static/libstdc++.a" ] || ln -sf "$archive" "$static/libstdc++.a"
}

compile_static() {
    # One process builds the library while the others wait.
    exec 9>"$static.lock"
    flock 9
    [ ! -f "$static/librocksdb.a" ] || return 0
    echo "Compiling RocksDB $version once into $static"
    sh scripts/build-rocksdb.sh "$static" 9>&-
    # Cargo watches this file for crates/kv/build.rs. A current time would make it repeat a build that is running now.
    touch -d 2000-01-01 "$static/librocksdb.a"
}

# install_shared INSTALLER: succeeds if a program that links the library runs on this machine.
install_shared() {
    rm -rf "$prefix"
    # Without --foreground, Ctrl-C would not reach the installer.
    timeout --foreground 300 "$1" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
        "rocksdb=${version#*+}=*default" || return
    # The linker gets a directory with only this library, so that it takes no other one from conda.
    mkdir "$prefix/link" && ln -s ../lib/librocksdb.so "$prefix/link/" || return
    # The library needs conda's libstdc++, which the loader must prefer even to LD_LIBRARY_PATH. It must also use its
    # own codecs, and not those that are linked into the program.
    printf '"%s"\n' "-rpath=$prefix/lib" --disable-new-dtags --allow-shlib-undefined --exclude-libs=ALL >"$prefix/link/flags"
    printf '%s\n' '#include <iostream>' '#include <rocksdb/c.h>' 'int main() { std::cout << rocksdb_options_create(); }' |
        g++ -x c++ - -o "$prefix/probe" -I"$prefix/include" -L"$prefix/link" -lrocksdb "-Wl,@$prefix/link/flags" &&
        "$prefix/probe"
}

provide_shared() {
    case ${HAY_ROCKSDB:-conda} in
        conda) ;;
        source) return ;;
        *) fail "HAY_ROCKSDB is '$HAY_ROCKSDB': set it to 'source' or 'conda'" ;;
    esac
    prefix=$cache/rocksdb-$version-$compiler-conda
    exec 9>"$prefix.lock"
    flock 9
    if [ ! -f "$prefix/complete" ]; then
        # A failure is remembered, because a change of the library rebuilds the largest crates.
        [ ! -f "$prefix.failed" ] || return 0
        # In an interactive shell these are functions, and only the variables name the programs.
        installer=$(command -v micromamba || command -v "${MAMBA_EXE:-mamba}" || command -v "${CONDA_EXE:-conda}") || return 0
        echo "Installing conda-forge's RocksDB into $prefix" >&2
        if ! install_shared "$installer" </dev/null >"$prefix.log" 2>&1 9>&-; then
            rm -rf "$prefix"
            mv "$prefix.log" "$prefix.failed"
            echo "RocksDB will be compiled instead. $prefix.failed has the reason; delete it to try conda again." >&2
            return
        fi
        touch "$prefix/complete"
    fi
    echo "$prefix"
}

trap 'exit 130' INT TERM
case ${1:-} in
    link) link_static ;;
    static)
        link_static
        compile_static
        ;;
    conda) provide_shared ;;
    *) fail "usage: $0 link|static|conda" ;;
esac
