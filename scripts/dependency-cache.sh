#!/bin/sh
# Shares compiled third-party crates between checkouts: dependency-cache.sh restore|save quick|release
#
# `restore` fills a missing target/PROFILE from an archive outside the tree, and `save` updates that archive.
# Cargo checks the fingerprint of every restored file, so an outdated archive costs only time.
# The workspace's own crates are never cached. Cargo judges them by modification time, which would let one
# checkout run another's code. For the same reason, checkouts do not share one target directory.
set -eu
cd "$(dirname "$0")/.."
. scripts/common.sh
action=$1
profile=$2

# Outdated crates accumulate. A larger target directory is not saved, and its archive is dropped.
archive_mib_max=6144
settings=$(rustc -vV)
# Cargo's fingerprints do not cover these files.
[ "$profile" != quick ] || settings=$settings$(cat scripts/cargo-quick.sh scripts/rustc-quick.sh scripts/quick.cmake)
archive=$cache/dependencies-$profile-$(printf '%s\n' "$settings" | sha256sum | cut -c1-12).tar
dir=$target/$profile

# The number of third-party build units in the target directory. It only grows after a restore.
units() {
    find "$dir/build" -mindepth 2 -maxdepth 2 ! -path "$dir/build/hay-*" | wc -l
}

restore() {
    if [ -e "$dir" ] || [ ! -f "$archive" ]; then
        return
    fi
    echo "Restoring compiled dependencies from $archive"
    mkdir -p "$dir.$$"
    if tar -xf "$archive" -C "$dir.$$"; then
        mv -T "$dir.$$" "$dir"
    else
        echo "$archive cannot be unpacked; compiling the dependencies instead" >&2
        rm -f "$archive.units"
    fi
}

save() {
    # A checkout that has built only some crates must not replace a more complete archive.
    if [ -f "$archive" ] && [ "$(units)" -le "$(cat "$archive.units" 2>/dev/null || echo 0)" ]; then
        return
    fi
    mkdir -p "$cache"
    # The POSIX format keeps fractions of seconds in modification times, which cargo compares.
    set -- --exclude='hay-*' build
    if [ "$(cd "$dir" && du -cm "$@" | tail -n 1 | cut -f1)" -gt "$archive_mib_max" ]; then
        rm -f "$archive"
    elif tar -cf "$archive.$$" --format=posix -C "$dir" "$@"; then
        mv "$archive.$$" "$archive"
        units >"$archive.units"
    else
        echo "$archive was not updated; the build is not affected" >&2
    fi
}

trap 'rm -rf "$dir.$$" "$archive.$$"' EXIT
trap 'exit 130' INT TERM
case $action in
    restore) restore ;;
    save) save ;;
    *) echo "usage: $0 restore|save PROFILE" >&2; exit 2 ;;
esac
