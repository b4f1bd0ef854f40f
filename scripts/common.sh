# shellcheck shell=sh disable=SC2034
# The directories of a build. Scripts source this in the root of the source tree.

cache=$(realpath -ms "${HAY_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/haystore}")
# The scripts must find what cargo builds, so this overrides a directory in cargo's configuration.
target=$(realpath -ms "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR="$target" CARGO_BUILD_BUILD_DIR="$target"
unset CARGO_BUILD_TARGET

fail() {
    echo "$*" >&2
    exit 1
}
