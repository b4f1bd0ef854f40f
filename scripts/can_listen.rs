//! Tries to listen on all addresses in its arguments at once. `make run` uses it before `hay` exists.

use std::net::TcpListener;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut listeners = Vec::new();
    for address in std::env::args().skip(1) {
        let host = if address.starts_with(':') { "0.0.0.0" } else { "" };
        match TcpListener::bind(format!("{host}{address}")) {
            Ok(listener) => listeners.push(listener),
            Err(error) => {
                eprintln!("Cannot listen on {address}: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}
