//! The `hay` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    hay_cli::main()
}
