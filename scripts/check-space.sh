#!/bin/sh
# Fails if a build would fill the disk: check-space.sh quick|static|release
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh

# The sizes in MiB include the tests that use the build.
case $1 in
    quick) output=$target/quick output_mib=2100 cache_mib=1200 ;;
    static) output=$target/quick output_mib=3200 cache_mib=1800 ;;
    release) output=$target/release output_mib=2500 cache_mib=1200 ;;
esac
# Even a finished build needs this much to link again.
rebuild_mib=500

# missing_mib DIRECTORY SIZE: how much the directory must grow to reach the size.
missing_mib() {
    used=$(du -sm "$1" 2>/dev/null | cut -f1)
    echo $(($2 > ${used:-0} ? $2 - ${used:-0} : 0))
}

# require DIRECTORY MIB VARIABLE
require() {
    [ -w "$1" ] || fail "$1 is not writable: change its owner, or set $3 to another directory"
    free=$(df -m --output=avail "$1" | tr -cd 0-9)
    [ "$free" -ge "$2" ] ||
        fail "The build needs $2 MiB in $1, but only $free MiB are free: free some space, or set $3 to another directory"
}

mkdir -p "$target" "$cache" || true
for_output=$(($(missing_mib "$output" "$output_mib") + rebuild_mib))
# The cache can have many files, so it is measured only before a first build.
for_cache=0
[ -d "$output" ] || for_cache=$(missing_mib "$cache" "$cache_mib")
require "$cache" "$for_cache" HAY_BUILD_CACHE
[ "$(stat -Lc %d "$target" 2>/dev/null)" != "$(stat -Lc %d "$cache")" ] || for_output=$((for_output + for_cache))
require "$target" "$for_output" CARGO_TARGET_DIR
