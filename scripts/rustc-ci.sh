#!/bin/sh
# The compiler wrapper of `make test`. It runs clippy, and optimises code only as far as that saves more time than it
# takes. A cargo profile can neither choose passes, nor treat a crate's tests differently.
case " $* " in
    *" --crate-type lib "*) unit=library ;;
    *" --test "*) unit=tests ;;
    *) unit=program ;;
esac
# Clippy is the compiler with more lints, and a crate's tests include its library's code. A separate `cargo clippy`
# would analyse every crate twice more.
[ $unit = library ] || set -- clippy-driver "$@"
set -- "$@" -Dwarnings
case $unit:${CARGO_PKG_NAME#hay-} in
    # These process every stored byte.
    library:common | *:needle) exec "$@" ;;
    # The tests start `hay` thousands of times, and a fixed address saves relocating it.
    program:cli) exec "$@" -Crelocation-model=static ;;
    *:bench | *:cli) exec "$@" ;;
    # Inlining small functions gives much of the speed of `opt-level` 1, in less than half its compile time.
    library:* | tests:common | tests:e2e | tests:master | tests:namespace | tests:simulation | tests:volume-server)
        passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
        set -- "$@" -Cno-prepopulate-passes "-Cpasses=$passes" '-Cllvm-args=-inline-threshold=25 -inlinehint-threshold=60'
        ;;
esac
exec "$@" -Copt-level=0 -Cdebug-assertions=off
