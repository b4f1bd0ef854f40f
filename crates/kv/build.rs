//! Compiles the RocksDB library that `.cargo/config.toml` names, so that plain `cargo` works in a fresh checkout.
//!
//! Without that configuration, as under `cargo install --git`, the crate `librocksdb-sys` compiles its own.

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_COMPILE");
    let package = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?);
    let Some(root) = package.ancestors().nth(2) else { return Ok(()) };
    let directory = root.join(".cache/rocksdb");
    let is_configured = env::var_os("ROCKSDB_LIB_DIR").is_some_and(|configured| directory == configured);
    let is_bundled =
        env::var("ROCKSDB_COMPILE").is_ok_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    if !is_configured || is_bundled {
        return Ok(());
    }
    if env::var("TARGET")? != env::var("HOST")? {
        return Err(
            "the cached RocksDB is for this machine only; set ROCKSDB_COMPILE=1 to cross-compile it".into()
        );
    }
    // This script runs again if the build cache has been deleted.
    println!("cargo::rerun-if-changed={}", directory.join("librocksdb.a").display());
    // scripts/build.sh compiles the library beside the Rust code, which need not wait for it.
    if env::var_os("HAY_ROCKSDB_PENDING").is_some() {
        return Ok(());
    }
    if !Command::new("sh").arg(root.join("scripts/rocksdb.sh")).arg("static").status()?.success() {
        return Err("cannot compile RocksDB; `make setup` reports the missing tools".into());
    }
    Ok(())
}
