//! Benchmarks of single components, for developers. They are not part of `hay`.
//!
//! `hay-bench` defines the terms, and provides the loads and the statistics. A `Machine` is the filer's Raft state
//! machine, used here without a log.

mod auth;
mod flags;
mod limits;
mod paths;
mod sharing;
mod store;
mod tiers;

use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::random::SystemRandom;
use hay_http_client::Client;
use hay_http_client::config::{self, Sources};

use flags::{Benchmark, CommandLine};

/// Runs the benchmark that the process's arguments name.
pub fn main() -> ExitCode {
    let CommandLine { json, benchmark } = CommandLine::parse();
    let out = Output::new(json);
    if hay_server::build_profile::warning().is_some() {
        out.note(format_args!(
            "hay-component-bench: this build is not optimised; build it with `cargo build --release`"
        ));
    }
    let exit = run(benchmark, out).unwrap_or_else(|error| {
        out.note(format_args!("hay-component-bench: {}", error.message));
        error.exit
    });
    ExitCode::from(exit as u8)
}

fn run(benchmark: Benchmark, out: Output) -> Result<Exit, CommandError> {
    let clock = SystemClock::shared();
    let random = SystemRandom::shared()
        .map_err(|error| CommandError::local(format!("cannot read random bytes from the system: {error}")))?;
    match benchmark {
        Benchmark::Store(args) => store::run(&args, out, &clock, &random),
        Benchmark::Paths(args) => paths::run(&args, out, &clock, &random),
        Benchmark::Auth(args) => auth::run(&args, out, &clock, &random),
        Benchmark::Tiers(args) => tiers::run(&args, out, &clock),
        Benchmark::Sharing(args) => {
            let sources = Sources { credentials: args.credentials.clone(), ..Sources::default() };
            let target = config::resolve(&sources, Path::new("."))?;
            let client = Client::new(target, random)?;
            sharing::run(&args, &Context { client, out, clock })
        }
    }
}
