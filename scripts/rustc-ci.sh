#!/bin/sh
# The compiler wrapper of `make test`. The tests of these crates take longer to optimise than to run, so they are
# compiled at level 0. A cargo profile cannot do that without also slowing down the crates' libraries.
case " $* " in
    *" --test "*)
        case ${CARGO_PKG_NAME#hay-} in
            api | bench | client | consensus | filer | gateway | http-client | metadata | proto | s3 | server)
                exec "$@" -Copt-level=0 -Cdebug-assertions=off
                ;;
        esac
        ;;
esac
exec "$@"
