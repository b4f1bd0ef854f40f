#!/bin/sh
# Builds the container image, with CONTAINER_ENGINE or else the first of podman, buildah and docker that it finds.
#
#   --variant minio       the replacement for MinIO's image, which adds curl and runs as root
#   --binary FILE         packages a stripped copy of FILE instead of compiling; the notices need Rust and Python 3
#   --architecture NAME   that of --binary; another one than the machine's needs the package qemu-user-static
#   --base IMAGE          another Debian base image, which also loses apt, Perl and the TLS libraries
#   --base debootstrap    builds the base from apt's mirrors, so that --binary needs no registry. This needs root,
#                         debootstrap, buildah and runc. The image stays in the build cache, so export it with
#                         --archive. Delete debian-12*.tar there to get newer packages.
#   --tag NAME            the default is haystore, or haystore-minio
#   --archive FILE        also writes the image to FILE, for `podman load`, `docker load` or `ctr images import`
#   --size-max MB         fails if the image is larger; the default is 150, or 175 for minio, and 50 more for ARM64
#
# The Containerfile also works without this script. Its arguments are BUILDER, BASE and VARIANT.
set -eu
umask 022
source=$(cd "$(dirname "$0")/.." && pwd)
cache=${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}

usage() {
    echo "usage: $0 [--variant standard|minio] [--binary FILE] [--architecture amd64|arm64]" \
        "[--base IMAGE|debootstrap] [--tag NAME] [--archive FILE] [--size-max MB]" >&2
    exit 2
}

fail() {
    echo "$*" >&2
    exit 1
}

variant=standard binary="" architecture="" base="" tag="" archive="" size_mb_max=""
while [ $# -gt 0 ]; do
    [ $# -ge 2 ] || usage
    case $1 in
        --variant) variant=$2 ;;
        --binary) binary=$2 ;;
        --architecture) architecture=$2 ;;
        --base) base=$2 ;;
        --tag) tag=$2 ;;
        --archive) archive=$2 ;;
        --size-max) size_mb_max=$2 ;;
        *) usage ;;
    esac
    shift 2
done
case $variant in
    standard) suffix="" packages=ca-certificates size_mb_default=150 ;;
    minio) suffix=-minio packages=ca-certificates,curl size_mb_default=175 ;;
    *) usage ;;
esac
tag=${tag:-haystore$suffix}
case $size_mb_max in *[!0-9]*) usage ;; esac
[ -z "$binary" ] || [ -x "$binary" ] || fail "--binary $binary is not an executable file; 'make build' writes target/release/hay"
[ -z "$binary" ] || sh "$source/scripts/check-portable.sh" "$binary"
[ -z "$archive" ] || [ -d "$(dirname "$archive")" ] || fail "the directory of --archive $archive does not exist"
machine=$(uname -m) HAY_EMULATOR=""
if [ -n "$architecture" ]; then
    [ -n "$binary" ] || fail "--architecture needs --binary; 'make package-arm64' cross-builds one"
    # shellcheck source=scripts/architecture.sh
    . "$source/scripts/architecture.sh"
    set -- --platform "linux/$architecture"
fi
# Debian's ARM64 programs and libraries are padded for pages of 64 KiB.
[ "$machine" != aarch64 ] || size_mb_default=$((size_mb_default + 50))
size_mb_max=${size_mb_max:-$size_mb_default}
# Names the base of another architecture in the cache.
foreign=${HAY_EMULATOR:+-$architecture}

# build_failed MESSAGE. Only a failure shows that the emulator is missing, because the engine may use another kernel.
build_failed() {
    if [ -z "$foreign" ] || [ -e "/proc/sys/fs/binfmt_misc/$HAY_EMULATOR" ]; then
        fail "$1"
    fi
    fail "$1: the build runs $architecture programs, for which the kernel has no emulator; install the package qemu-user-static"
}

work=$(mktemp -d)
# A failed debootstrap can leave /proc mounted in the new root.
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM

# apt_mirror LABEL
apt_mirror() {
    # shellcheck disable=SC2016 # apt expands the field.
    apt-get indextargets --format '$(REPO_URI)' "Label: $1" | head -n 1
}

# debootstrap reads only one suite, and Debian's security updates are in another.
install_security_updates() {
    echo "deb $security_mirror bookworm-security main" >>"$root/etc/apt/sources.list"
    env -u TMPDIR DEBIAN_FRONTEND=noninteractive chroot "$root" sh -c 'apt-get update --error-on=any && apt-get upgrade -y'
}

# bootstrap TAR: writes the equivalent of debian:12-slim, with the variant's packages, from apt's Debian mirror.
bootstrap() {
    mirror=$(apt_mirror Debian)
    [ -n "$mirror" ] || fail "apt knows no Debian mirror; run 'apt-get update'"
    security_mirror=$(apt_mirror Debian-Security)
    [ -n "$security_mirror" ] || fail "apt knows no mirror of Debian's security updates; add one to its sources and run 'apt-get update'"
    echo "Building a Debian base once into $1: about 2 minutes."
    root=$work/root
    debootstrap --variant=minbase ${architecture:+"--arch=$architecture"} --include="$packages" \
        bookworm "$root" "$mirror" >"$work/log" 2>&1 \
        || { tail -n 20 "$work/log" >&2; build_failed "debootstrap failed"; }
    install_security_updates >"$work/log" 2>&1 \
        || { tail -n 20 "$work/log" >&2; fail "cannot install the security updates from $security_mirror"; }
    (
        cd "$root"
        # These describe the machine that ran debootstrap.
        rm -rf etc/apt/sources.list etc/apt/apt.conf.d/*proxy* etc/hostname etc/resolv.conf var/lib/apt/lists/*
        find var/cache var/log -type f -delete
        rm -rf dev/* usr/share/info/* usr/share/locale/* usr/share/man/*
        find usr/share/doc ! -type d ! -name copyright ! -xtype d -delete
    )
    tar -cf "$1.$$" --numeric-owner -C "$root" .
    mv "$1.$$" "$1"
}

if [ "$base" = debootstrap ]; then
    [ "$(id -u)" = 0 ] || fail "--base debootstrap needs root"
    for program in buildah debootstrap runc; do
        command -v $program >/dev/null || fail "$program is missing: install the package $program"
    done
    kind=buildah
    # Debian 12's crun refuses hosts that use both cgroup versions.
    export BUILDAH_RUNTIME=runc
    engine() { buildah --root "$cache/containers" --runroot "$work/run" "$@" 9>&-; }
    # The lock also covers the storage, whose run-time state is private to this process.
    mkdir -p "$cache"
    exec 9>"$cache/containers.lock"
    flock 9
    base_tar=$cache/debian-12$suffix$foreign.tar
    [ -f "$base_tar" ] || bootstrap "$base_tar"
    base=localhost/haystore-base:$(stat -c %Y "$base_tar")$suffix$foreign
    if ! engine inspect --type image "$base" >/dev/null 2>&1; then
        container=$(engine from scratch)
        engine add --quiet "$container" "$base_tar" / >/dev/null
        engine config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
        [ -z "$foreign" ] || engine config --arch "$architecture" "$container"
        engine commit --quiet --rm "$container" "$base" >/dev/null
    fi
    [ -z "$binary" ] || set -- "$@" --pull-never --network none
else
    kind=${CONTAINER_ENGINE:-$(command -v podman || command -v buildah || command -v docker)} \
        || fail "no container engine was found: install podman, buildah or docker"
    # Docker's legacy builder also runs the stages that the target does not use.
    export DOCKER_BUILDKIT=1
    engine() { "$kind" "$@"; }
fi

[ -z "$base" ] || set -- "$@" --build-arg "BASE=$base"
if [ -n "$binary" ]; then
    context=$work/context
    install -D -s "$binary" "$context/hay"
    install -m 644 "$source/LICENSE" "$context/LICENSE"
    install -D -t "$context/deploy/minio" "$source"/deploy/minio/*
    (cd "$source" && python3 -B -m scripts.notices "$machine") >"$context/THIRD-PARTY-NOTICES"
    # `hay 0.1.0 (137d3f9a1b2c)`
    description=$($HAY_EMULATOR "$context/hay" --version)
    version=$(echo "$description" | cut -d ' ' -f 2)
    commit=$(echo "$description" | sed 's/.*(\(.*\))$/\1/')
    set -- "$@" --target prebuilt
else
    context=$source
    version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$source/Cargo.toml" | head -n 1)
    commit=${HAY_COMMIT:-$(git -C "$source" rev-parse --short=12 HEAD 2>/dev/null || echo unknown)}
fi
engine build --file "$source/Containerfile" --tag "$tag" --build-arg "VARIANT=$variant" \
    --build-arg "HAY_VERSION=$version" --build-arg "HAY_COMMIT=$commit" "$@" "$context" \
    || build_failed "cannot build the image $tag"

# The archive holds the uncompressed layers, so it has the size of the image.
case $(basename "$kind") in
    docker) engine save --output "$work/image.tar" "$tag" ;;
    *) engine push --quiet "$tag" "docker-archive:$work/image.tar:$tag" ;;
esac
# Every rebuild would otherwise leave its predecessor in the cache.
case $base in localhost/haystore-base:*) engine rmi --prune >/dev/null ;; esac
size_mb=$((($(stat -c %s "$work/image.tar") + 999999) / 1000000))
[ "$size_mb" -le "$size_mb_max" ] \
    || fail "the image $tag has $size_mb MB, more than $size_mb_max MB; use a release build, or raise --size-max"
[ -z "$archive" ] || mv "$work/image.tar" "$archive"
echo "Built the image $tag: $size_mb MB${archive:+, saved as $archive}"
