//! Sends the load to the server, and waits for its volume moves and read counters.

use std::num::NonZeroUsize;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use hay_bench::content::Contents;
use hay_bench::http::{HttpLoad, Operation, Reads};
use hay_bench::interrupt::Interrupt;
use hay_bench::load::{self, Load, LoadError, LoadLimits, Measurement};
use hay_command::{CommandError, Output};
use hay_common::clock::Clock;
use hay_common::limits::HEARTBEAT_INTERVAL;
use hay_common::tiers::{Job, Tier, TierStatus};
use hay_common::units::format_bytes;

use super::admin::Admin;
use super::flags::TiersArgs;
use super::report::TierReads;
use crate::limits::{COUNTERS_TIMEOUT, MOVE_STALL_TIMEOUT};

/// Interval between polls of the server.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Concurrent writes. Many writers share each sync.
const WRITERS: usize = 64;
/// Operations between two progress lines.
const WRITES_PER_PROGRESS_LINE: u64 = 20_000;
const READS_PER_PROGRESS_LINE: usize = 100_000;

/// Reads and verifies the files of a trace in order, starting over at its end.
struct Replay<'a> {
    files: HttpLoad,
    trace: &'a [u32],
}

impl Load for Replay<'_> {
    type Session = <HttpLoad as Load>::Session;

    async fn open(&self) -> Result<Self::Session, LoadError> {
        self.files.open().await
    }

    async fn execute(&self, session: &mut Self::Session, number: u64) -> Result<(), LoadError> {
        let file =
            number.checked_rem(self.trace.len() as u64).and_then(|index| self.trace.get(index as usize));
        let file = file.ok_or_else(|| LoadError::Start("the trace is empty".into()))?;
        self.files.execute(session, u64::from(*file)).await
    }
}

/// Drives a server that is ready.
pub struct Driver<'a> {
    pub args: &'a TiersArgs,
    pub admin: Admin<'a>,
    pub clock: &'a dyn Clock,
    pub interrupt: &'a Interrupt,
    pub out: Output,
}

impl Driver<'_> {
    /// Writes all files. A write has no deadline, because it waits for demotion when the tiers are full.
    pub fn store(&self) -> Result<(), CommandError> {
        let (writes, files) = (self.http_load(Operation::Write), u64::from(self.args.files));
        let mut stored = 0;
        while stored < files {
            let count_max = WRITES_PER_PROGRESS_LINE.min(files - stored);
            let limits = LoadLimits { from: stored, count_max, concurrency: WRITERS, ..self.unlimited() };
            let measurement = load::run(&writes, limits, self.clock, self.interrupt.flag())?;
            self.interrupt.check()?;
            stored += measurement.ops;
            self.out.note(format_args!("stored {stored} of {files} files, {:.0}/s", measurement.rate()));
        }
        Ok(())
    }

    /// Reads every file of `trace` once.
    pub fn replay(&self, phase: &str, trace: &[u32]) -> Result<Measurement, CommandError> {
        let mut total = Measurement { ops: 0, elapsed: Duration::ZERO, latency: load::latencies()? };
        for part in trace.chunks(READS_PER_PROGRESS_LINE) {
            let limits = LoadLimits { count_max: part.len() as u64, ..self.unlimited() };
            let measurement = self.read(part, limits, self.interrupt.flag())?;
            total.ops += measurement.ops;
            total.elapsed += measurement.elapsed;
            total.latency.add(&measurement.latency).map_err(LoadError::local)?;
            let (done, reads, rate) = (total.ops, trace.len(), measurement.rate());
            self.out.note(format_args!("{phase}: {done} of {reads} reads, {rate:.0}/s"));
        }
        Ok(total)
    }

    /// Reads the files of `trace` in a loop, until `limits` ends or `stop` is set.
    pub fn read(
        &self,
        trace: &[u32],
        limits: LoadLimits,
        stop: &AtomicBool,
    ) -> Result<Measurement, CommandError> {
        let replay = Replay { files: self.http_load(Operation::Read(Reads::Sequential)), trace };
        let measurement = load::run(&replay, limits, self.clock, stop)?;
        self.interrupt.check()?;
        Ok(measurement)
    }

    /// Limits for a read load that restrict neither its count nor its duration.
    pub fn unlimited(&self) -> LoadLimits {
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        LoadLimits {
            from: 0,
            count_max: u64::MAX,
            time_max: Duration::MAX,
            concurrency: self.args.clients.get(),
            threads: self.args.client_threads.map_or((cpus / 2).max(1), NonZeroUsize::get),
        }
    }

    fn http_load(&self, operation: Operation) -> HttpLoad {
        let (endpoint, contents) = (self.admin.endpoint, Contents::new(self.args.seed, self.args.size));
        HttpLoad::new(endpoint.address, Some(endpoint.authorization.clone()), "bench/", contents, operation)
    }

    /// Sleeps until the next poll.
    pub fn pause(&self) -> Result<(), CommandError> {
        std::thread::sleep(POLL_INTERVAL);
        self.interrupt.check()
    }

    /// Waits until the job list has had no volume move for two heartbeats. The list can be empty for a moment
    /// while the planner waits for the reports that follow a move.
    pub fn wait_for_moves(&self) -> Result<TierStatus, CommandError> {
        let mut last_job_seen_at = self.clock.monotonic();
        let (mut progress_at, mut moved_bytes) = (last_job_seen_at, self.admin.status()?.moved_bytes);
        loop {
            let (jobs, status, now) = (self.admin.jobs()?, self.admin.status()?, self.clock.monotonic());
            if status.moved_bytes != moved_bytes {
                (progress_at, moved_bytes) = (now, status.moved_bytes);
                self.out.note(format_args!("waiting for moves: {} moved so far", format_bytes(moved_bytes)));
            }
            match jobs.first() {
                None if now - last_job_seen_at >= 2 * HEARTBEAT_INTERVAL => return Ok(status),
                None => {}
                Some(job) if now - progress_at >= MOVE_STALL_TIMEOUT => return Err(stalled_move_error(job)),
                Some(_) => last_job_seen_at = now,
            }
            self.pause()?;
        }
    }

    /// Returns the status once its counters include `reads` more than in `before`. After a timeout it returns
    /// the latest status, and the report shows the difference.
    pub fn wait_for_reads(&self, before: &TierStatus, reads: u64) -> Result<TierStatus, CommandError> {
        let deadline = self.clock.monotonic() + COUNTERS_TIMEOUT;
        loop {
            let status = self.admin.status()?;
            if reads_between(before, &status).total() >= reads || self.clock.monotonic() >= deadline {
                return Ok(status);
            }
            self.pause()?;
        }
    }
}

/// The error for a move that makes no progress.
pub fn stalled_move_error(job: &Job) -> CommandError {
    CommandError::local(format!(
        "the move of volume {} to the {} tier is stuck ({}); run with --keep to keep the server's log",
        job.volume,
        job.to,
        job.problem.as_deref().unwrap_or(job.state.name())
    ))
}

/// The reads that each tier served between two statuses.
pub fn reads_between(before: &TierStatus, after: &TierStatus) -> TierReads {
    let reads = |status: &TierStatus, tier: Tier| -> u64 {
        status.tiers.iter().filter(|usage| usage.tier == tier).map(|usage| usage.reads).sum()
    };
    let added = |tier| reads(after, tier).saturating_sub(reads(before, tier));
    TierReads { hot: added(Tier::Hot), warm: added(Tier::Warm), cold: added(Tier::Cold) }
}
