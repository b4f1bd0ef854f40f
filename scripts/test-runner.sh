#!/bin/sh
# Runs one Rust test program of scripts/test.sh.
case ${CARGO_PKG_NAME#hay-} in
    # These call fsync often. Their tests of power loss use a simulated disk or edit the files.
    cli | consensus | filer | master) export TMPDIR="${HAY_FAST_TMPDIR:?}" ;;
esac
# Reporting times is an unstable option. The variable that allows it reaches no compiler.
RUSTC_BOOTSTRAP=1 exec "$@" -Z unstable-options --report-time
