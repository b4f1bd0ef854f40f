//! The packer, which moves staged contents to volumes. It also enables staging, but only while the Raft group
//! tolerates as many lost disks as a volume.
//!
//! Only the leader packs. It stores the oldest staged contents in one call, then records their locations with
//! one command. After a crash in between, the next leader stores them again, and the first needles become
//! orphans (docs/design/contents.md).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_cluster_client::writer::{APPEND_RETRY, BatchItem};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::CopyId;
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, STAGE_BYTES_MAX};
use hay_common::model::{Copy, CopyState, Location};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::{Op, Packed};
use hay_namespace::encryption::is_used;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::schema::values::{StagedRow, StagingRow};
use hay_namespace::staged::staging_totals;
use hay_namespace::staging::oldest;

use super::leadership::{Leadership, STANDBY, standby_if_deposed};
use crate::limits::{
    PACK_BYTES, PACK_CONTENTS_MAX, PACK_INTERVAL, PACK_RETRY_DELAY, STAGE_BYTES_DEFAULT, STAGED_BYTES_MAX,
};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::server::losses::fences;
use crate::server::volumes::clients::StoreNeedles;
use crate::store::Effort;

const _: () = assert!(PACK_CONTENTS_MAX <= RPC_BATCH_ITEMS_MAX);

/// Settings of the packer.
#[derive(Clone)]
pub struct PackerConfig {
    /// Maximum size of a staged content, capped at [`STAGE_BYTES_MAX`]. 0 disables staging.
    pub stage_bytes_max: u32,
    /// The writer for packed contents.
    pub needles: Arc<dyn StoreNeedles>,
}

impl PackerConfig {
    /// Uses the default size limit.
    pub fn new(needles: Arc<dyn StoreNeedles>) -> Self {
        Self { stage_bytes_max: STAGE_BYTES_DEFAULT, needles }
    }
}

/// Returns true if a Raft group with `voters` tolerates as many lost disks as a volume with `replicas`.
fn is_as_durable(voters: usize, replicas: usize) -> bool {
    replicas.saturating_sub(1) <= voters.saturating_sub(1) / 2
}

pub(in crate::server) struct Packer {
    core: Arc<Core>,
    leadership: Leadership,
    config: PackerConfig,
    /// The start of the previous step, on the monotonic clock.
    last_step: Duration,
    /// The sequence number of the first staged content that is not packed yet.
    from: u64,
    last_commit_ok: bool,
    /// Steps that a volume has refused since the last successful one.
    refusals: u32,
}

impl Packer {
    pub fn new(core: Arc<Core>, config: PackerConfig) -> Self {
        let stage_bytes_max = match &core.backend {
            Backend::Raft(_) => config.stage_bytes_max.min(STAGE_BYTES_MAX),
            // Commands would conflict on the staging counter. Staged contents that came with an import are
            // still packed.
            Backend::Postgres(_) => 0,
        };
        let (config, last_step) = (PackerConfig { stage_bytes_max, ..config }, core.clock.monotonic());
        Self {
            leadership: Leadership::watch(&core),
            core,
            config,
            last_step,
            from: 0,
            last_commit_ok: false,
            refusals: 0,
        }
    }
}

impl Job for Packer {
    const NAME: &'static str = "packing";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let Self { core, config, .. } = self;
        if !self.leadership.is_leader() {
            core.staging.set_limit(0);
            core.staging.set_problem(String::new());
            set_gauges(&StagingRow::default());
            self.from = 0;
            return Ok(STANDBY);
        }
        let result = step(core, config, &mut self.last_step, &mut self.from, &mut self.last_commit_ok).await;
        match result.as_ref().map_err(|failure| failure.code) {
            Ok(_) => {
                self.refusals = 0;
                core.staging.set_problem(String::new());
            }
            // A leased volume may be sealed, and dropped if empty. The job fails only if others refuse too.
            Err(ErrorCode::VolumeNotWritable | ErrorCode::StaleEpoch | ErrorCode::VolumeNotFound) => {
                self.refusals = self.refusals.saturating_add(1);
                if let Some(pause) = APPEND_RETRY.pause(self.refusals, core.random.as_ref()) {
                    return Ok(Next::Throttle(pause));
                }
            }
            Err(_) => {}
        }
        standby_if_deposed(result.map(Next::Idle), PACK_RETRY_DELAY)
            .inspect_err(|failure| core.staging.set_problem(failure.message.clone()))
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        PACK_RETRY_DELAY
    }
}

fn set_gauges(staging: &StagingRow) {
    metrics::gauge!("hay_filer_staged_contents").set(staging.contents as f64);
    metrics::gauge!("hay_filer_staged_bytes").set(staging.bytes as f64);
}

/// Returns the delay until the next packing step. `step_interval` is the time between the last two steps.
///
/// The delay is chosen so that about one full batch accumulates. Under heavy load, contents are packed and
/// their rows deleted before the engine flushes them to its own files. Under light load they are batched.
fn next_delay(step_interval: Duration, staging: &StagingRow) -> Duration {
    let batches =
        (staging.bytes as f64 / PACK_BYTES as f64).max(staging.contents as f64 / PACK_CONTENTS_MAX as f64);
    let next = Duration::try_from_secs_f64(step_interval.as_secs_f64() / batches);
    next.map_or(PACK_INTERVAL, |next| next.min(PACK_INTERVAL))
}

/// Updates the staging limit, packs one batch starting at number `from`, and advances `from` past it. Returns
/// the delay until the next step. `last_step` is the time of the previous step.
///
/// `last_commit_ok` is true if the last pack command succeeded. Otherwise an empty command is tried first,
/// because while commands fail, the same contents would be stored over and over.
async fn step(
    core: &Core,
    config: &PackerConfig,
    last_step: &mut Duration,
    from: &mut u64,
    last_commit_ok: &mut bool,
) -> Result<Duration, Failure> {
    let started = core.clock.monotonic();
    let step_interval = started.saturating_sub(std::mem::replace(last_step, started));
    let query = |rows: &dyn Rows| -> Result<_, Refusal> { Ok((staging_totals(rows)?, is_used(rows)?)) };
    let (staging, is_encrypting) = core.reader.query(Effort::Small, query).await?;
    // Set this before staging is enabled.
    core.staging.set_encrypting(is_encrypting);
    set_gauges(&staging);
    let replicas = match config.needles.replicas().await {
        // Nothing is staged, so the lack of a writable volume is not a problem.
        Err(_) if staging.contents == 0 => return Ok(PACK_RETRY_DELAY),
        replicas => replicas?,
    };
    let voters = core.backend.status().members.iter().filter(|member| member.voter).count();
    let is_half_full = staging.bytes > STAGED_BYTES_MAX / 2;
    match is_as_durable(voters, replicas) {
        false => core.staging.set_limit(0),
        true if !is_half_full => core.staging.set_limit(config.stage_bytes_max),
        // More than half full: keep the current limit.
        true => {}
    }
    if staging.contents == 0 {
        return Ok(PACK_INTERVAL);
    }
    let first = *from;
    let query =
        move |rows: &dyn Rows| oldest(rows, first, PACK_CONTENTS_MAX, PACK_BYTES).map_err(Refusal::from);
    let contents = core.reader.query(Effort::Large, query).await?;
    let Some(last) = contents.last().map(|(number, _)| *number) else { return Ok(PACK_INTERVAL) };
    if !*last_commit_ok {
        core.propose(Op::Pack { packed: Vec::new() }).await?;
    }
    *last_commit_ok = false;
    pack(core, config, contents, from).await?;
    *last_commit_ok = true;
    *from = last + 1;
    let elapsed = core.clock.monotonic().saturating_sub(started);
    Ok(next_delay(step_interval, &staging).saturating_sub(elapsed))
}

/// Stores contents in volumes and records their new locations. If some fail, sets `from` to the first of
/// those and returns its error.
async fn pack(
    core: &Core,
    config: &PackerConfig,
    contents: Vec<(u64, StagedRow)>,
    from: &mut u64,
) -> Result<(), Failure> {
    let intact = |(number, row): (u64, StagedRow)| match row.data.verified().cloned() {
        Some(data) => Some((number, row, data)),
        None => {
            // Keep it, because it may be the only copy. A reader will report it, and the next put of the
            // content supplies a new copy.
            tracing::error!(hash = %row.hash, copy = %row.copy, "staged content is corrupt; not packed");
            None
        }
    };
    let contents: Vec<(u64, StagedRow, Bytes)> = contents.into_iter().filter_map(intact).collect();
    let to_store = |(_, row, data): &(u64, StagedRow, Bytes)| BatchItem {
        key: row.codec.needle_key(&row.hash),
        codec: row.codec,
        data: data.clone(),
    };
    let results = config.needles.store(contents.iter().map(to_store).collect()).await?;
    // One call stores all its contents in the same volume.
    let volume = results.iter().flatten().next().map(|stored| stored.volume);
    let (mut packed, mut first_failed) = (Vec::with_capacity(contents.len()), None);
    for ((number, row, _), result) in contents.into_iter().zip(results) {
        match result {
            Ok(stored) => packed.push((
                Packed {
                    hash: row.hash,
                    number,
                    copy: Copy {
                        id: row.copy,
                        location: Location::Volume { volume: stored.volume, cookie: stored.cookie },
                        codec: row.codec,
                        stored_bytes: row.data.length(),
                        state: CopyState::Live,
                    },
                    // If the copy was deleted or packed elsewhere meanwhile, the unused needle is queued for
                    // garbage collection under this id.
                    fallback_copy_id: CopyId::from_random(core.random.u128()),
                },
                row.file,
            )),
            Err(failure) => first_failed = first_failed.or(Some((number, failure))),
        }
    }
    if let Some(volume) = volume {
        let count = packed.len() as u64;
        // A row names a file only if all filers know the command that writes hints.
        let op = match packed.iter().any(|(_, file)| file.is_some()) {
            true => Op::PackFiles { packed },
            false => Op::Pack { packed: packed.into_iter().map(|(packed, _)| packed).collect() },
        };
        let done = core.propose_step(op).await?.done;
        metrics::counter!("hay_filer_contents_packed_total").increment(done);
        if done < count && core.is_fenced(volume).await? {
            config.needles.avoid(volume);
            return Err(fences::refusal(volume));
        }
    }
    match first_failed {
        None => Ok(()),
        Some((number, failure)) => {
            *from = number;
            Err(failure)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staging_needs_as_much_fault_tolerance_as_a_volume() {
        let safe = |voters, replicas| is_as_durable(voters, replicas);
        assert_eq!([1, 2, 3].map(|replicas| safe(1, replicas)), [true, false, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(2, replicas)), [true, false, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(3, replicas)), [true, true, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(5, replicas)), [true, true, true]);
    }

    /// Simulates `per_second` contents of `bytes` each per second, with 20 ms per store call. Returns the
    /// number of calls in ten seconds and the largest backlog.
    fn simulate(bytes: u64, per_second: u64) -> (u64, u64) {
        const CALL: Duration = Duration::from_millis(20);
        let (mut now, mut last_step, mut packed) = (PACK_INTERVAL, Duration::ZERO, 0);
        let (mut batches, mut waiting_max) = (0, 0);
        while now < Duration::from_secs(20) {
            let next = now.as_millis() as u64 * per_second / 1_000;
            let contents = next - packed;
            let due = next_delay(now - last_step, &StagingRow { next, contents, bytes: contents * bytes });
            packed += contents.min(PACK_CONTENTS_MAX as u64).min((PACK_BYTES as u64).div_ceil(bytes));
            if now > Duration::from_secs(10) {
                batches += 1;
                waiting_max = waiting_max.max(contents);
            }
            (last_step, now) = (now, now + due.max(CALL));
        }
        (batches, waiting_max)
    }

    #[test]
    fn packer_batches_and_keeps_up() {
        // Content size, arrivals per second, and contents per call.
        for (bytes, per_second, per_call) in [(4_096, 5_000, 256), (4_096, 1_000, 256), (100, 5_000, 512)] {
            let (batches, waiting_max) = simulate(bytes, per_second);
            let needed = 10 * per_second / per_call;
            assert!(batches <= needed + needed / 20 + 1, "{batches} calls where {needed} are enough");
            assert!(waiting_max < 2 * per_call, "backlog of {waiting_max} contents");
        }
        let (batches, waiting_max) = simulate(4_096, 10);
        assert!(batches <= 20 && waiting_max == 5, "{batches} calls, backlog of {waiting_max}");
        assert_eq!(next_delay(Duration::ZERO, &StagingRow::default()), PACK_INTERVAL);
    }
}
