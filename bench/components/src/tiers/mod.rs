//! `hay-component-bench tiers`: replays a trace through a tiered server that it starts, and reports the share of
//! reads served hot, the effect of moves on latency, and the cost.
//!
//! A *trace* is a sequence of file numbers to read. A *move* relocates a volume to another tier, as one
//! *job*, and *demotion* is a move to a slower tier. A *promoted* file has an extra copy in the hot tier
//! because it is read often. The *bucket* is the object store of the cold tier. A *share* is a fraction from
//! 0 to 1.

mod admin;
mod baselines;
mod coding;
mod cost;
mod driver;
mod flags;
mod migration;
mod phases;
mod report;
mod server;
mod trace;

use hay_bench::interrupt::Interrupt;
use hay_bench::render;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::{Clock, SharedClock};
use hay_common::limits::FREE_SPACE_RESERVE_BYTES;
use hay_common::units::format_bytes;
use tokio::runtime::Runtime;

use crate::limits::{SERVER_START_TIMEOUT, TIER_BYTES_MIN};
use crate::store::work_dir::{VOLUMES_DIR, WorkDir};
use admin::Admin;
use driver::{Driver, POLL_INTERVAL};
pub use flags::TiersArgs;
use report::TiersReport;
use server::{Endpoint, Server};

/// Size of the hot tier, the warm tier and the simulated caches, as a percentage of the data.
const HOT_PERCENT: u32 = 20;
/// Disk space budgeted per file for its metadata, log entries and record header.
const OVERHEAD_BYTES_PER_FILE: u64 = 2_000;

/// Runs the benchmark on a server of its own, and prints the report.
pub fn run(args: &TiersArgs, out: Output, clock: &SharedClock) -> Result<Exit, CommandError> {
    let recorded = args.trace.as_deref().map(trace::read).transpose()?;
    let files = recorded.iter().flatten().max().map_or(args.files, |last| last + 1);
    let args = &TiersArgs { files, ..args.clone() };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let interrupt = Interrupt::listen(&runtime).including_sigterm(&runtime);
    let work_dir = WorkDir::claim(&args.dir)?;
    let outcome = Bench { args, recorded, out, clock: clock.as_ref(), runtime, interrupt }.measure(&work_dir);
    work_dir.clean_up(args.keep, out);
    render::print(out, &outcome?)
}

struct Bench<'a> {
    args: &'a TiersArgs,
    /// The reads of `--trace`.
    recorded: Option<Vec<u32>>,
    out: Output,
    clock: &'a dyn Clock,
    runtime: Runtime,
    interrupt: Interrupt,
}

impl Bench<'_> {
    /// Starts the server, measures it and stops it.
    fn measure(&self, work_dir: &WorkDir) -> Result<TiersReport, CommandError> {
        let Self { args, out, clock, .. } = *self;
        let tier_bytes = (args.data_bytes() * u64::from(HOT_PERCENT) / 100).max(TIER_BYTES_MIN);
        self.check_space(work_dir, tier_bytes)?;
        let mut server = Server::spawn(&work_dir.join(VOLUMES_DIR), tier_bytes, args)?;
        let outcome = self.wait_until_ready(&mut server).and_then(|endpoint| {
            let admin = Admin { runtime: &self.runtime, endpoint: &endpoint };
            phases::measure(
                &Driver { args, admin, clock, interrupt: &self.interrupt, out },
                tier_bytes,
                self.recorded.as_deref(),
            )
        });
        if outcome.is_err() {
            // Ctrl-C also stops the server, which can fail a request before the load sees the interrupt.
            self.interrupt.check()?;
            server.show_log(out);
        }
        outcome
    }

    fn check_space(&self, work_dir: &WorkDir, tier_bytes: u64) -> Result<(), CommandError> {
        let overhead = u64::from(self.args.files) * OVERHEAD_BYTES_PER_FILE;
        let shards = self
            .args
            .erasure
            .map_or(0, |scheme| self.args.data_bytes() * scheme.shards() as u64 / scheme.data() as u64);
        // Promoted copies and volumes that are being moved exist twice.
        let needed = self.args.data_bytes() + shards + overhead + tier_bytes + FREE_SPACE_RESERVE_BYTES;
        let free = work_dir.space()?.free;
        if free >= needed {
            return Ok(());
        }
        Err(CommandError::local(format!(
            "{} has {} free, but the benchmark needs {}; lower --files or --size",
            work_dir.dir().display(),
            format_bytes(free),
            format_bytes(needed)
        )))
    }

    fn wait_until_ready(&self, server: &mut Server) -> Result<Endpoint, CommandError> {
        let deadline = self.clock.monotonic() + SERVER_START_TIMEOUT;
        while self.clock.monotonic() < deadline {
            if let Some(endpoint) = server.endpoint()?
                && (Admin { runtime: &self.runtime, endpoint: &endpoint }).is_ready()
            {
                return Ok(endpoint);
            }
            std::thread::sleep(POLL_INTERVAL);
            self.interrupt.check()?;
        }
        let seconds = SERVER_START_TIMEOUT.as_secs();
        Err(CommandError::local(format!(
            "the benchmark's server was not ready after {seconds} s; see its log above"
        )))
    }
}
