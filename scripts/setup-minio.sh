#!/bin/sh
# Installs conda-forge's MinIO server into the build cache, and links it as .cache/minio. The interoperability
# tests start it. This does nothing if it is present.
set -eu
cd "$(dirname "$0")/.."
version=2025.01.20.14.49.07
minio=${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}/minio-$version

mkdir -p "$(dirname "$minio")" .cache
exec 9>"$minio.lock"
flock 9
# micromamba writes this record last, so an interrupted installation is repeated.
if ! ls "$minio"/conda-meta/minio-server-*.json >/dev/null 2>&1; then
    if ! command -v micromamba >/dev/null 2>&1; then
        echo "micromamba is missing: install it and run this again. It is needed to install MinIO." >&2
        exit 1
    fi
    echo "Installing MinIO $version into $minio"
    rm -rf "$minio"
    micromamba create --yes --quiet --prefix "$minio" --override-channels --channel conda-forge "minio-server=$version"
fi
ln -sfn "$minio" .cache/minio
