# shellcheck shell=sh disable=SC2034
# What `make run` and `make cluster` share. They source this in the root of the source tree.
. scripts/common.sh
hay=$(realpath -ms "${HAY_BINARY:-$target/hay}")
hay_as_typed=${hay#"$PWD"/}

# prepare ADVICE ADDRESS...: builds `hay`, but only if it will be able to listen on the addresses.
prepare() {
    advice=$1
    shift
    [ -z "${HAY_BINARY:-}" ] || return 0
    sh scripts/setup.sh packages
    sh scripts/check-space.sh quick
    rustc --edition 2024 --cap-lints allow --out-dir "$target" scripts/can_listen.rs
    [ -x "$target/can_listen" ] || fail "Programs cannot run in $target: set CARGO_TARGET_DIR to another file system"
    "$target/can_listen" "$@" || fail "$advice"
    bash scripts/build.sh quick
}

# copy_sources DIRECTORY: copies the project's files, and no data directory or build output.
copy_sources() {
    # A source archive may be unpacked inside some other repository.
    if git ls-files --error-unmatch Cargo.lock >/dev/null 2>&1; then
        git checkout-index --all --prefix="$1/"
    else
        mkdir "$1"
        cp -R ./*.md Cargo.* LICENSE Makefile cli crates docs filer gateway master proto scripts server volume-server "$1"
    fi
}

describe_build() {
    [ -z "${HAY_BINARY:-}" ] || return 0
    echo "This is a quick build, whose small requests are about three times slower. \`make install\` builds an optimised hay."
}
