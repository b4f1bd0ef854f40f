//! The `hay` binary.
//!
//! It uses the system allocator on purpose: with mimalloc, the server used two to four times as much memory
//! for the same work and was no faster.

use std::process::ExitCode;

fn main() -> ExitCode {
    hay_cli::main()
}
