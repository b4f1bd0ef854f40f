#!/bin/sh
# Compiles RocksDB's static library from the sources in the crate librocksdb-sys: build-rocksdb.sh DIRECTORY
#
# The crate's own build script takes several times as long. It parses the same headers for each of 340 files,
# and optimises features that Haystore never calls. The definitions below are those of that script for Linux.
set -eu
cd "$(dirname "$0")/.."
output=$1
work=$output.build
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
rm -rf "$work"
mkdir -p "$work" "$output"

manifests=$(cargo metadata --locked --format-version 1 | tr , '\n' | sed -n 's|^"manifest_path":"\(.*\)/Cargo.toml".*|\1|p')
source_of() {
    echo "$manifests" | grep "/$1-[0-9][^/]*$" || { echo "cargo does not report the sources of $1" >&2; exit 1; }
}
crate=$(source_of librocksdb-sys)
lz4=$(source_of lz4-sys)
zstd=$(source_of zstd-sys)

# Only functions of the C API that Haystore does not call refer to these files, and the linker drops such
# functions. If a new call needs one of the files, linking fails with an undefined symbol.
unused='^(tools|test_util)/|^table/(adaptive|sst_file_dumper|sst_file_reader|external_table)|^db/(experimental|repair)'
unused=$unused'|^utilities/(agg_merge|backup|blob_db|cache_dump|cassandra|debug|env_mirror|fault_injection|leveldb_options)'
unused=$unused'|^utilities/(option|persistent_cache|secondary_index|simulator_cache|sorted_run_builder)'
unused=$unused'|^utilities/transactions/[^s]|^util/build_version'
# These files parse options or implement features that are switched off, so optimising them gains nothing.
idle='^(options|trace_replay|utilities)/|^table/(cuckoo|plain)|^cache/(compressed|secondary|tiered)'
idle=$idle'|^env/(env_chroot|env_encryption|fs_on_demand|fs_remap|file_system_tracer|mock_env)|^memtable/(hash|vector|wbwi)'
idle=$idle'|^db/(blob/|wide/|external_sst|import_column|forward_iterator|transaction_log|compaction/compaction_service)'
idle=$idle'|^db/compaction/compaction_picker_(fifo|universal)|^db/db_impl/(compacted|db_impl_(follower|readonly|secondary))'
tr -d ' \r' <"$crate/rocksdb_lib_sources.txt" | grep '[.]cc$' | grep -Ev "$unused" >"$work/sources"

# units LEVEL COUNT: joins the files named on standard input into COUNT units.
units() {
    sed 's/.*/#include "&"/' >"$work/includes"
    split -d -n "l/$2" --additional-suffix=.cc "$work/includes" "$work/$1-"
}
grep -Ev "$idle" "$work/sources" | units O2 6
{ grep -E "$idle" "$work/sources"; echo build_version.cc; } | units O0 2

cd "$work"
# With -fPIC alone, the compiler would not inline a function that another library could replace.
set -- -std=c++20 -fPIC -fno-semantic-interposition -ffunction-sections -fdata-sections -w -include cstdint \
    -I"$crate" -I"$crate/rocksdb" -I"$crate/rocksdb/include" -I"$lz4/liblz4/lib" -I"$zstd/zstd/lib" \
    -DNDEBUG -DLZ4 -DZSTD -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX \
    -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT \
    -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
# The same processors as in .cargo/config.toml.
[ "$(uname -m)" != x86_64 ] || set -- "$@" -march=x86-64-v2
# The optimised units come first. They take longest, and the linker keeps the first copy of an inline function.
# shellcheck disable=SC2016
printf '%s\n' O2-*.cc O0-*.cc | xargs -P "$(nproc)" -I UNIT sh -c \
    'g++ "$@" "-${0%-*}" -c "$0" && echo "     RocksDB $(ls ./*.o | wc -l) of $(ls ./*.cc | wc -l) units compiled"' UNIT "$@"
ld -r -o rocksdb.o O2-*.o O0-*.o
# GNU ld reads this library after the Rust crates, and has by then dropped the codecs' files that only RocksDB calls.
gcc -O2 -fPIC -c "$lz4/liblz4/lib/lz4.c" "$lz4/liblz4/lib/lz4hc.c"
gcc -O0 -fPIC -c "$zstd"/zstd/lib/dictBuilder/*.c "$zstd/zstd/lib/common/pool.c" "$zstd/zstd/lib/common/xxhash.c"
rm O?-*.o
ar rcs librocksdb.a ./*.o
# The rename is atomic, so an interrupted build leaves no partial library.
mv librocksdb.a "$output/"
