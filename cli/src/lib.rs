//! The `hay` command line: flags, and the file, administration and offline commands.
//!
//! A command returns an exit code or an error; nothing else ends the process. Servers are started by `hay-server`,
//! and benchmarks by `hay-bench`.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `support`, `flags`: what several commands share.
//! 2. `files`, `mount`, `csi`, `offline`, `profiles`, `sso`: the commands for files, mounts, stopped stores and
//!    sign-in.
//! 3. `admin`, `migrate`, `offsite`, `undo`: the commands for administration, migration and recovery.
//! 4. `syntax`, `run`: parses the command line, and calls its command.

mod admin;
mod csi;
mod files;
mod flags;
mod limits;
mod migrate;
mod mount;
mod offline;
mod offsite;
mod profiles;
mod run;
mod sso;
mod support;
mod syntax;
#[cfg(test)]
mod tests;
mod undo;

use std::process::ExitCode;

/// Parses the command line, runs the command and returns its exit code.
pub fn main() -> ExitCode {
    hay_server::allocator::tune();
    run::main()
}
