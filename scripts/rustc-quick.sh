#!/bin/sh
# The compiler wrapper of scripts/cargo-quick.sh, which sets the variables. It optimises code only as far as that saves
# more time than it takes. A cargo profile can neither choose passes, nor treat a crate's tests differently.
compiler=$1
shift
launcher=${HAY_INNER_WRAPPER:-}
case " $* " in
    *" --crate-type bin "*) unit=program ;;
    *" --test "*) unit=tests ;;
    *) unit=library ;;
esac

# Crates with a higher level process every stored byte or request, and keep it.
case " $* " in *" -C opt-level=1 "*)
    set -- "$@" -Copt-level=0 -Cdebug-assertions=off
    case $unit:${CARGO_PKG_NAME#hay-} in
        library:* | tests:e2e | tests:master | tests:namespace | tests:simulation | tests:volume-server)
            # shellcheck disable=SC2086
            set -- "$@" $HAY_PASSES
            ;;
    esac
    ;;
esac

case ${CARGO_PKG_NAME:-} in hay-*)
    # A newer Rust has new lints. They stop no build; scripts/check-warnings.sh fails on them afterwards.
    set -- "$@" --cap-lints=warn
    # Cargo would treat incremental compilation as another build.
    if [ -n "${HAY_INCREMENTAL:-}" ]; then
        set -- "$@" "-Cincremental=$CARGO_TARGET_DIR/quick/incremental" -Ccodegen-units=256
    fi
    if [ $unit != library ]; then
        # Clippy is the compiler with more lints, and a crate's tests include its library's code. A separate
        # `cargo clippy` would analyse every crate twice more.
        launcher=${HAY_CLIPPY:-}
        # Tests prefer the RocksDB that installs have. The linker takes the first directory with the library.
        static=${0%/scripts/*}/.cache/rocksdb
        if [ "${CARGO_BIN_NAME:-}" != hay ] && [ -f "$static/librocksdb.a" ]; then
            set -- -L "native=$static" "$@"
        elif [ -n "$HAY_CONDA_ROCKSDB" ]; then
            # An rpath in RUSTFLAGS must not come first.
            set -- "-Clink-arg=-Wl,@$HAY_CONDA_ROCKSDB/link/flags" "$@"
        fi
    fi
    # The tests start `hay` thousands of times, and a fixed address saves relocating it.
    [ "${CARGO_BIN_NAME:-}" != hay-static ] || set -- "$@" -Crelocation-model=static
    ;;
esac
exec ${launcher:+"$launcher"} "$compiler" "$@"
