#!/bin/sh
# Builds all files of a release into target/publish, and then pushes its images and its Helm chart to $REGISTRY.
# Called by `make publish`. It pushes the chart last, overwrites the version's tags, and sets no tag `latest`.
# It refuses uncommitted changes, a binary of another commit, and a chart or Python package of another version.
#
#   REGISTRY           a host, with an optional port and path. Only localhost and 127.0.0.1 may lack TLS; log in to
#                      those with buildah's --tls-verify=false and Helm's --plain-http.
#   HAY_BINARY         the amd64 binary; by default the release check's for this commit, or else a new build with PGO
#   HAY_ARM64_BINARY   the ARM64 binary; by default it is cross-built
#   ARCHITECTURES      amd64 or arm64, to publish only that one
#   BASE               the images' base, as for `image.sh --base`
set -eu
umask 022
cd "$(dirname "$0")/.."
. scripts/common.sh
registry=${REGISTRY:-}
registry=${registry%/}
# ARM64 is first, because a machine is more likely to lack something for it.
architectures=${ARCHITECTURES:-arm64 amd64}
images="haystore haystore-minio"
out=$target/publish
helm=.cache/helm/bin/helm
python=.cache/python/bin/python

check_registry() {
    example="as in 'make publish REGISTRY=registry.example.com/team'"
    [ -n "$registry" ] || fail "REGISTRY is not set: name the registry that receives the images and the chart, $example"
    # Container tools read a first part without a dot or a port as an account on their default registry.
    host='(localhost(:[0-9]+)?|[a-z0-9-]+:[0-9]+|[a-z0-9-]+(\.[a-z0-9-]+)+(:[0-9]+)?)'
    expr "$registry" : '[a-z0-9.:/_-]*$' >/dev/null && echo "$registry" | grep -Eqx "$host(/[a-z0-9]+([._-]+[a-z0-9]+)*)*" \
        && return
    fail "REGISTRY=$registry is not a host with an optional path: use lower case and no scheme, $example"
}

# The chart, the wheel and the packages' other files come from the tree, so it must be the binaries' commit.
check_tree() {
    changes=$(git status --porcelain --untracked-files=normal)
    [ -z "$changes" ] || fail "the tree has uncommitted changes; commit or remove them:
$changes"
    [ "$(git rev-parse --short=12 HEAD)" = "$commit" ] || fail "the tree is no longer at commit $commit; run the command again"
}

# check_version FILE LINE
check_version() {
    grep -qxF "$2" "$1" || fail "$1 lacks the line '$2'; set the version of Cargo.toml there"
}

# add_binary ARCHITECTURE FILE: checks the binary, and puts it where package.sh looks for one.
add_binary() (
    architecture=$1
    . scripts/architecture.sh
    description=$($HAY_EMULATOR "$(realpath "$2")" --version) || fail "$2 does not run as an $1 binary; name a release build of hay for $1"
    [ "$description" = "hay $version ($commit)" ] \
        || fail "the $1 binary $2 is '$description', but the tree is $version ($commit); use binaries of the tree's commit"
    mkdir -p "$work/$1/release"
    ln -s "$(realpath "$2")" "$work/$1/release/hay"
)

existing_binary() {
    case $1 in
        amd64)
            checked=$cache/release-check/$(git rev-parse HEAD)/release/hay
            if [ -n "${HAY_BINARY:-}" ]; then echo "$HAY_BINARY"; elif [ -f "$checked" ]; then echo "$checked"; fi
            ;;
        arm64) echo "${HAY_ARM64_BINARY:-}" ;;
        *) fail "ARCHITECTURES has '$1'; use amd64, arm64 or both" ;;
    esac
}

build_binary() {
    if [ "$1" = arm64 ]; then
        sh scripts/build-arm64.sh
        add_binary arm64 "$target/arm64/aarch64-unknown-linux-gnu/release/hay"
    else
        echo "The release check has no binary of commit $commit, so this builds one that it has not tested."
        bash scripts/build-pgo.sh
        add_binary amd64 "$target/release/hay"
    fi
}

# The lists of images need no container, so they use a storage of their own that any user can create.
manifest() { buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs manifest "$@"; }

# build_image NAME ARCHITECTURE: adds one architecture's image to the list NAME.
build_image() {
    case $1 in *-minio) variant=minio ;; *) variant=standard ;; esac
    archive=$work/$1-$2.tar
    CONTAINER_ENGINE=buildah sh scripts/image.sh --variant "$variant" --architecture "$2" --base "${BASE:-}" \
        --binary "$work/$2/release/hay" --tag "$1:publish-$2" --archive "$archive"
    manifest add "$1" "docker-archive:$archive" >/dev/null
}

build_chart() {
    cp -R deploy/helm/haystore "$work/chart"
    cp LICENSE "$work/chart"
    sed -i "s|^  repository: haystore\$|  repository: $registry/haystore|" "$work/chart/values.yaml"
    "$helm" template "$work/chart" | grep -F "image: \"$registry/haystore:$version\"" >/dev/null \
        || fail "the chart does not use the image $registry/haystore:$version; check image.repository in its values.yaml"
    "$helm" package "$work/chart" --destination "$work/files" >/dev/null
}

# flit packs a licence only from the project's own directory, so the wheel is built from a copy that has one.
build_wheel() {
    mkdir "$work/wheel"
    cp -R clients/python/pyproject.toml clients/python/src LICENSE "$work/wheel"
    "$python" -B -m flit_core.wheel "$work/wheel" --outdir "$work/files" >/dev/null
}

push_failed() {
    fail "cannot push $1; check REGISTRY, 'buildah login' and 'helm registry login', and run the command again"
}

check_registry
commit=$(git rev-parse --short=12 HEAD) || fail "make publish needs a git checkout"
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1)
check_tree
check_version deploy/helm/haystore/Chart.yaml "version: $version"
check_version deploy/helm/haystore/Chart.yaml "appVersion: \"$version\""
check_version clients/python/pyproject.toml "version = \"$version\""
[ "$(uname -m)" = x86_64 ] || fail "make publish runs only on x86-64, from where it cross-builds for ARM64"
command -v buildah >/dev/null || fail "buildah is missing: install the package buildah"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
mkdir "$work/files"

# All existing binaries are checked before the first long build.
unbuilt=""
for architecture in $architectures; do
    binary=$(existing_binary "$architecture")
    if [ -n "$binary" ]; then
        add_binary "$architecture" "$binary"
        echo "The $architecture binary is $binary"
    else
        unbuilt="$unbuilt $architecture"
    fi
done
[ -x "$python" ] || sh scripts/setup.sh tests
[ -x "$helm" ] || sh scripts/setup-interop.sh
build_chart
build_wheel
for architecture in $unbuilt; do
    build_binary "$architecture"
done

for image in $images; do
    manifest create "$image" >/dev/null
    for architecture in $architectures; do
        build_image "$image" "$architecture"
    done
done
for architecture in $architectures; do
    CARGO_TARGET_DIR=$work/$architecture sh scripts/package.sh "$architecture" >/dev/null
    mv "$work/$architecture"/package/haystore* "$work/files"
done
(cd "$work/files" && sha256sum haystore* >SHA256SUMS)
check_tree
rm -rf "$out"
mkdir -p "$target"
mv "$work/files" "$out"

# As for Docker, only a registry on loopback may lack TLS.
case ${registry%%[:/]*} in
    localhost | 127.0.0.1) tls_verify=false plain_http=true ;;
    *) tls_verify=true plain_http=false ;;
esac
for image in $images; do
    name=$registry/$image:$version
    manifest push --quiet --all --format v2s2 --tls-verify=$tls_verify "$image" "docker://$name" || push_failed "$name"
    echo "Pushed the image $name ($architectures)"
done
# The chart is last, so that it never names a missing image. It has the image's name and tag, so it needs another path.
"$helm" push --plain-http=$plain_http "$out/haystore-$version.tgz" "oci://$registry/charts" || push_failed "the chart"
echo "The packages, the wheel, the chart and their checksums are in $out:"
ls "$out"
