#!/bin/bash
# Builds target/release/hay with profile-guided optimisation: compiles an instrumented binary, runs the benchmark's
# load on it, and compiles again with the recorded profile. Called by `make build PGO=1`.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
work=$target/pgo
host=$(rustc --print host-tuple)
# This binary goes into the packages, which have a file of debug symbols.
export CARGO_PROFILE_RELEASE_DEBUG=line-tables-only

if [ -n "${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set}" ]; then
    echo "RUSTFLAGS would replace the flags of profile-guided optimisation; unset it, or pass PGO=0" >&2
    exit 1
fi
# The format of a profile depends on the LLVM version of rustc. rustup's component llvm-tools always matches.
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[ -x "$profdata" ] || profdata=llvm-profdata-$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
if ! command -v "$profdata" >/dev/null; then
    echo "$profdata is missing: run 'rustup component add llvm-tools', or pass PGO=0" >&2
    exit 1
fi
sh scripts/setup.sh bench
sh scripts/setup.sh

# build FLAG [LINK_FLAG...]. With --target, FLAG does not apply to build scripts and macros. Both builds must use the
# same cargo profile, because it is part of the symbol names that the recorded profile refers to.
build() {
    cargo rustc --locked --release -p hay-cli --bin hay --target "$host" --target-dir "$work" \
        --config "target.$host.rustflags = ['$1']" -- "${@:2}"
}

# Crates that were compiled with an earlier profile can never be used again.
rm -rf "${work:?}/$host" "$work/profiles"
# Optimising at link time would take minutes, and changes no counter. rustc keeps unused functions in an
# instrumented binary, and those of RocksDB refer to files that build-rocksdb.sh leaves out.
build "-Cprofile-generate=$work/profiles" -Copt-level=0 -Clink-arg=-Wl,--gc-sections
python3 -B -m bench.train "$work/$host/release/hay"
"$profdata" merge --output "$work/profiles/hay.profdata" "$work"/profiles/*.profraw
build "-Cprofile-use=$work/profiles/hay.profdata"
install -D "$work/$host/release/hay" "$target/release/hay"
ln -sfn release/hay "$target/hay"
