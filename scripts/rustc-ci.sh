#!/bin/sh
# The compiler wrapper of `make test`. It optimises code only as far as that saves more time than it takes. A cargo
# profile cannot do that for a crate's tests without also slowing down its library.
case " $* " in
    *" --test "*)
        case ${CARGO_PKG_NAME#hay-} in
            api | bench | client | consensus | filer | gateway | http-client | metadata | proto | s3 | server)
                exec "$@" -Copt-level=0 -Cdebug-assertions=off
                ;;
            # These run models, which are ten times slower without inlining and gain little from other passes.
            master | namespace | simulation | volume-server)
                passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
                exec "$@" -Cno-prepopulate-passes "-Cpasses=$passes" -Cllvm-args=-fast-isel
                ;;
        esac
        ;;
    # Only `make run` needs the second level.
    *" --crate-name hay_gateway "*) exec "$@" -Copt-level=1 ;;
esac
exec "$@"
