#!/bin/sh
# Runs cargo on the quick build, which `make run`, `make cluster`, `make check` and the tests share:
#
#   scripts/cargo-quick.sh test -p hay-needle --lib
#
# CONTRIBUTING.md compares the build profiles.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
subcommand=$1
shift

HAY_CONDA_ROCKSDB=$(sh scripts/rocksdb.sh conda)
export HAY_CONDA_ROCKSDB
[ -z "$HAY_CONDA_ROCKSDB" ] || export ROCKSDB_LIB_DIR="$HAY_CONDA_ROCKSDB/link"
unset ROCKSDB_STATIC

# Inlining small functions gives much of the speed of `opt-level` 1, in less than half its compile time.
HAY_PASSES='-Cno-prepopulate-passes -Cllvm-args=-inline-threshold=25 -Cllvm-args=-inlinehint-threshold=60'
HAY_PASSES="$HAY_PASSES -Cpasses=function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce"
# The passes inline only within a codegen unit.
HAY_PASSES="$HAY_PASSES -Ccodegen-units=1"
# Their names are LLVM's own, so a newer Rust may reject them.
probe=$(mktemp -d)
# shellcheck disable=SC2086
echo 'pub fn probe() {}' | rustc - --crate-type=lib --out-dir "$probe" $HAY_PASSES 2>/dev/null || HAY_PASSES=""
rm -rf "$probe"
export HAY_PASSES

# Clippy can only read the libraries of its own compiler.
export HAY_CLIPPY=""
if [ "$(clippy-driver --rustc --version 2>/dev/null)" = "$(rustc --version)" ]; then
    HAY_CLIPPY=clippy-driver
    # Cargo does not know that the tests must be compiled again once clippy has been installed.
    [ ! -e "$target/unlinted" ] || rm -f "$target"/quick/build/hay-*/*/fingerprint/test-* "$target/unlinted"
else
    mkdir -p "$target" && touch "$target/unlinted"
fi

# A compiler cache such as sccache runs inside our wrapper.
wrapper=$PWD/scripts/rustc-quick.sh
# Some zip programs drop the permissions of files.
[ -x "$wrapper" ] || chmod +x "$wrapper" scripts/test-runner.sh
case ${RUSTC_WRAPPER:-} in
    */rustc-quick.sh) ;;
    *) export HAY_INNER_WRAPPER="${RUSTC_WRAPPER-${CARGO_BUILD_RUSTC_WRAPPER:-}}" ;;
esac
export RUSTC_WRAPPER="$wrapper" HAY_QUICK_BUILD=1

# Haystore compresses at level 1. The algorithms of levels above 4 take most of zstd's compile time.
for algorithm in GREEDY LAZY LAZY2 BTLAZY2 BTOPT BTULTRA; do
    export CFLAGS="${CFLAGS:-} -DZSTD_EXCLUDE_${algorithm}_BLOCK_COMPRESSOR"
done
export CMAKE_TOOLCHAIN_FILE="${CMAKE_TOOLCHAIN_FILE:-$PWD/scripts/quick.cmake}"

exec cargo "$subcommand" --locked --profile quick --no-default-features -p hay-features "$@"
