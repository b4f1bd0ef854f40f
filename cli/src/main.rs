//! The `hay` binary.
//!
//! It uses the system allocator, on which the memory bounds rely. docs/benchmarks.md compares it with others.

use std::process::ExitCode;

fn main() -> ExitCode {
    hay_cli::main()
}
