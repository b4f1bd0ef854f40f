//! Staging of small contents, whose bytes travel in the commit: admission, and the packer that later moves
//! them to volumes.
//!
//! Only the leader packs. It stores the oldest staged contents in one call, then records their locations with
//! one command. After a crash in between, the next leader stores them again, and the first needles become
//! orphans (docs/design/garbage-collection.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use hay_client::writer::{Stored, Together};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{CopyId, SessionId};
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, STAGE_BYTES_MAX};
use hay_common::model::{Copy, CopyState, Location};
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Action, Caller, ClientCommand, Condition, Op, Reply};
use hay_namespace::encryption::is_used;
use hay_namespace::query::check_put;
use hay_namespace::rows::Rows;
use hay_namespace::schema::values::{Answer, StagedRow, StagingRow};
use hay_namespace::staging::{Packed, PutStaged, is_surely_allowed, oldest, staged_sums};
use parking_lot::Mutex;

use super::Filer;
use super::background::until_stop;
use super::core::{Core, Sent, unexpected};
use super::log::Log;
use crate::limits::{
    PACK_AGAIN, PACK_BYTES, PACK_CONTENTS_MAX, PACK_EVERY, STAGE_BYTES_DEFAULT, STAGED_BYTES_MAX,
};
use crate::store::Effort;

const _: () = assert!(PACK_CONTENTS_MAX <= RPC_BATCH_ITEMS_MAX);

/// Stores needles in volumes.
pub trait StoreNeedles: Send + Sync {
    /// Returns the number of replicas that a small content would get now.
    ///
    /// # Errors
    /// Fails if the masters offer no writable volume.
    fn replicas(&self) -> BoxFuture<'_, Result<usize, Failure>>;

    /// Stores small contents and returns the location of each, in order.
    ///
    /// # Errors
    /// Returns a failure that affects the entire batch.
    fn store(&self, contents: Vec<Together>) -> BoxFuture<'_, Result<Vec<Result<Stored, Failure>>, Failure>>;
}

impl StoreNeedles for hay_client::Writer {
    fn replicas(&self) -> BoxFuture<'_, Result<usize, Failure>> {
        Box::pin(hay_client::Writer::replicas(self))
    }

    fn store(&self, contents: Vec<Together>) -> BoxFuture<'_, Result<Vec<Result<Stored, Failure>>, Failure>> {
        Box::pin(self.store_together(contents))
    }
}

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

/// The current staging limit and the packer's status.
#[derive(Default)]
pub(crate) struct Stage {
    bytes_max: AtomicU32,
    /// True if an encryption policy may exist, so that gateways may have to encrypt contents.
    is_encrypting: AtomicBool,
    problem: Mutex<String>,
}

impl Stage {
    /// Returns the current maximum size of a staged content. 0 means that staging is off.
    pub fn bytes_max(&self) -> u32 {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Returns the limit for gateways that do not yet know the next put's path. It is 0 while encryption is
    /// in use, so that content that must be encrypted never arrives in plaintext.
    pub fn told_bytes_max(&self) -> u32 {
        if self.is_encrypting() { 0 } else { self.bytes_max() }
    }

    pub fn is_encrypting(&self) -> bool {
        self.is_encrypting.load(Ordering::Relaxed)
    }

    /// Records whether encryption may be in use.
    pub fn note_encryption(&self, is_used: bool) {
        self.is_encrypting.store(is_used, Ordering::Relaxed);
    }

    /// Returns a human-readable reason why the last packing attempt failed, or an empty string.
    pub fn problem(&self) -> String {
        self.problem.lock().clone()
    }

    fn open_to(&self, bytes_max: u32) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        metrics::gauge!("hay_filer_stage_bytes_max").set(f64::from(bytes_max));
    }

    /// Turns staging off if a command's staged bytes were declined.
    pub fn note(&self, answer: &Result<Answer, Failure>) {
        if matches!(answer, Err(failure) if failure.code == ErrorCode::CopyGone) {
            self.open_to(0);
        }
    }

    fn note_problem(&self, problem: String) {
        let mut known = self.problem.lock();
        if !problem.is_empty() && *known != problem {
            tracing::warn!(problem, "small contents can't be packed into volumes; they will be later");
        }
        *known = problem;
    }
}

impl Core {
    /// Prepares a staged put for the log. Bytes that may not be staged or arrived corrupt are dropped. The
    /// command then still succeeds if the tenant owns the content, or if it is a retry of a command that was
    /// applied.
    pub(super) async fn let_in(&self, Sent { command, tree }: Sent) -> Result<Sent, Failure> {
        let ClientCommand { token, session, sequence, action } = command;
        let action = match action {
            Action::PutStaged(put) if put.data.length() > self.stage.bytes_max() => Action::PutFile(put.file),
            Action::PutStaged(put) if put.data.whole().is_none() => {
                tracing::warn!(path = %put.file.path, "the bytes of a content arrived broken, and were dropped");
                Action::PutFile(put.file)
            }
            Action::PutStaged(put) if !self.is_secret_enough(Caller { token, tree }, &put).await => {
                Action::PutFile(put.file)
            }
            action => action,
        };
        if let Action::PutStaged(put) = &action {
            self.admit(Caller { token, tree }, put, (session, sequence)).await?;
        }
        Ok(Sent { command: ClientCommand { token, session, sequence, action }, tree })
    }

    /// Rejects a put that would fail, before its bytes enter every filer's log. The common case is one
    /// advisory read of cached rows, without a snapshot. The full checks of `Begin` run only for a
    /// conditional put or when that read is inconclusive, as near a quota.
    async fn admit(
        &self,
        caller: Caller,
        put: &PutStaged,
        numbered: (SessionId, u64),
    ) -> Result<(), Failure> {
        let adds = put.adds();
        let look = move |rows: &dyn Rows| is_surely_allowed(rows, caller, adds);
        if put.file.condition == Condition::default()
            && self.reader.query(Effort::Advice, look).await == Ok(true)
        {
            return Ok(());
        }
        let file = Arc::new(put.file.clone());
        let check = move |rows: &dyn Rows| {
            check_put(rows, caller, &file, Some(&file.content), Some(numbered)).map(drop)
        };
        if self.reader.query(Effort::Small, check.clone()).await.is_ok() {
            return Ok(());
        }
        // The failed check may have read stale rows. Confirm leadership and check again.
        self.group.read_barrier().await?;
        self.reader.query(Effort::Small, check).await
    }
}

impl Filer {
    /// Starts the packer, which also enables staging while that is as durable as a volume. It stops with the
    /// filer.
    pub fn pack(&self, config: PackerConfig) {
        let stage_bytes_max = match &self.core.group {
            Log::Group(_) => config.stage_bytes_max.min(STAGE_BYTES_MAX),
            // Commands would conflict on the staging counter. Staged contents that came with an import are
            // still packed.
            Log::Postgres(_) => 0,
        };
        let work = run(self.core.clone(), PackerConfig { stage_bytes_max, ..config });
        self.tasks.lock().push(tokio::spawn(until_stop(self.stop.subscribe(), work)));
    }
}

/// Returns true if a Raft group with `voters` tolerates as many lost disks as a volume with `replicas`.
fn is_as_safe(voters: usize, replicas: usize) -> bool {
    replicas.saturating_sub(1) <= voters.saturating_sub(1) / 2
}

async fn run(core: Arc<Core>, config: PackerConfig) {
    let mut leading = core.group.leading();
    let (mut from, mut is_sure, mut looked) = (0, false, core.clock.monotonic());
    loop {
        let pause = if leading.borrow_and_update().is_none() {
            core.stage.open_to(0);
            core.stage.note_problem(String::new());
            show(&StagingRow::default());
            from = 0;
            Duration::MAX
        } else {
            match step(&core, &config, &mut looked, &mut from, &mut is_sure).await {
                Ok(pause) => {
                    core.stage.note_problem(String::new());
                    pause
                }
                Err(failure) if failure.code == ErrorCode::NotLeader => PACK_AGAIN,
                Err(failure) => {
                    core.stage.note_problem(failure.message);
                    PACK_AGAIN
                }
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // A new leader enables staging immediately.
            changed = leading.changed() => if changed.is_err() { return },
        }
    }
}

fn show(staging: &StagingRow) {
    metrics::gauge!("hay_filer_staged_contents").set(staging.contents as f64);
    metrics::gauge!("hay_filer_staged_bytes").set(staging.bytes as f64);
}

/// Returns the delay until the next packing step. `since` is the time between the last two steps.
///
/// The delay is chosen so that about one call's worth accumulates. Under heavy load, contents are packed and
/// their rows deleted before the engine flushes them to its own files. Under light load they are batched.
fn next_look(since: Duration, staging: &StagingRow) -> Duration {
    let calls =
        (staging.bytes as f64 / PACK_BYTES as f64).max(staging.contents as f64 / PACK_CONTENTS_MAX as f64);
    let next = Duration::try_from_secs_f64(since.as_secs_f64() / calls);
    next.map_or(PACK_EVERY, |next| next.min(PACK_EVERY))
}

/// Updates the staging limit, packs one batch starting at number `from`, and advances `from` past it. Returns
/// the delay until the next step. `looked` is the time of the previous step.
///
/// `is_sure` is true if the last pack command succeeded. Otherwise an empty command is tried first, because
/// while commands fail, the same contents would be stored over and over.
async fn step(
    core: &Core,
    config: &PackerConfig,
    looked: &mut Duration,
    from: &mut u64,
    is_sure: &mut bool,
) -> Result<Duration, Failure> {
    let begun = core.clock.monotonic();
    let since = begun.saturating_sub(std::mem::replace(looked, begun));
    let look = |rows: &dyn Rows| -> Result<_, Refusal> { Ok((staged_sums(rows)?, is_used(rows)?)) };
    let (staging, is_encrypting) = core.reader.query(Effort::Small, look).await?;
    // Set this before staging is enabled.
    core.stage.note_encryption(is_encrypting);
    show(&staging);
    let replicas = match config.needles.replicas().await {
        // Nothing is staged, so the lack of a writable volume is not a problem.
        Err(_) if staging.contents == 0 => return Ok(PACK_AGAIN),
        replicas => replicas?,
    };
    let voters = core.group.status().members.iter().filter(|member| member.voter).count();
    let is_half_full = staging.bytes > STAGED_BYTES_MAX / 2;
    match is_as_safe(voters, replicas) {
        false => core.stage.open_to(0),
        true if !is_half_full => core.stage.open_to(config.stage_bytes_max),
        // More than half full: keep the current limit.
        true => {}
    }
    if staging.contents == 0 {
        return Ok(PACK_EVERY);
    }
    let at = *from;
    let look = move |rows: &dyn Rows| oldest(rows, at, PACK_CONTENTS_MAX, PACK_BYTES).map_err(Refusal::from);
    let contents = core.reader.query(Effort::Large, look).await?;
    let Some(last) = contents.last().map(|(number, _)| *number) else { return Ok(PACK_EVERY) };
    if !*is_sure {
        core.propose(Op::Pack { packed: Vec::new() }).await?;
    }
    *is_sure = false;
    pack(core, config, contents, from).await?;
    *is_sure = true;
    *from = last + 1;
    let taken = core.clock.monotonic().saturating_sub(begun);
    Ok(next_look(since, &staging).saturating_sub(taken))
}

/// Stores contents in volumes and records their new locations. If some fail, sets `from` to the first of
/// those and returns its error.
async fn pack(
    core: &Core,
    config: &PackerConfig,
    contents: Vec<(u64, StagedRow)>,
    from: &mut u64,
) -> Result<(), Failure> {
    let whole = |(number, row): (u64, StagedRow)| match row.data.whole().cloned() {
        Some(data) => Some((number, row, data)),
        None => {
            // Keep it, because it may be the only copy. A reader will report it, and the next put of the
            // content supplies a new copy.
            tracing::error!(hash = %row.hash, copy = %row.copy, "a staged content is damaged, and stays where it is");
            None
        }
    };
    let contents: Vec<(u64, StagedRow, Bytes)> = contents.into_iter().filter_map(whole).collect();
    let to_store = |(_, row, data): &(u64, StagedRow, Bytes)| Together {
        key: row.codec.needle_key(&row.hash),
        codec: row.codec,
        data: data.clone(),
    };
    let answers = config.needles.store(contents.iter().map(to_store).collect()).await?;
    let (mut packed, mut left) = (Vec::with_capacity(contents.len()), None);
    for ((number, row, _), answer) in contents.into_iter().zip(answers) {
        match answer {
            Ok(stored) => packed.push(Packed {
                hash: row.hash,
                number,
                copy: Copy {
                    id: row.copy,
                    location: Location::Volume { volume: stored.volume, cookie: stored.cookie },
                    codec: row.codec,
                    stored_bytes: row.data.length(),
                    state: CopyState::Live,
                },
                spare: CopyId::from_random(core.random.u128()),
            }),
            Err(failure) => left = left.or(Some((number, failure))),
        }
    }
    if !packed.is_empty() {
        let Reply::Swept { done, .. } = core.propose(Op::Pack { packed }).await? else {
            return Err(unexpected());
        };
        metrics::counter!("hay_filer_contents_packed_total").increment(done);
    }
    match left {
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
    fn a_group_must_bear_the_loss_of_as_many_disks_as_a_volume() {
        let safe = |voters, replicas| is_as_safe(voters, replicas);
        assert_eq!([1, 2, 3].map(|replicas| safe(1, replicas)), [true, false, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(2, replicas)), [true, false, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(3, replicas)), [true, true, false]);
        assert_eq!([1, 2, 3].map(|replicas| safe(5, replicas)), [true, true, true]);
    }

    /// Simulates `a_second` contents of `bytes` each per second, with 20 ms per store call. Returns the
    /// number of calls in ten seconds and the largest backlog.
    fn packs(bytes: u64, a_second: u64) -> (u64, u64) {
        const CALL: Duration = Duration::from_millis(20);
        let (mut now, mut looked, mut packed) = (PACK_EVERY, Duration::ZERO, 0);
        let (mut calls, mut waiting_max) = (0, 0);
        while now < Duration::from_secs(20) {
            let next = now.as_millis() as u64 * a_second / 1_000;
            let contents = next - packed;
            let due = next_look(now - looked, &StagingRow { next, contents, bytes: contents * bytes });
            packed += contents.min(PACK_CONTENTS_MAX as u64).min((PACK_BYTES as u64).div_ceil(bytes));
            if now > Duration::from_secs(10) {
                calls += 1;
                waiting_max = waiting_max.max(contents);
            }
            (looked, now) = (now, now + due.max(CALL));
        }
        (calls, waiting_max)
    }

    #[test]
    fn the_packer_keeps_up_with_many_contents_and_gathers_few() {
        // Content size, arrivals per second, and contents per call.
        for (bytes, a_second, together) in [(4_096, 5_000, 256), (4_096, 1_000, 256), (100, 5_000, 512)] {
            let (calls, waiting_max) = packs(bytes, a_second);
            let needed = 10 * a_second / together;
            assert!(calls <= needed + needed / 20 + 1, "{calls} calls where {needed} are enough");
            assert!(waiting_max < 2 * together, "{waiting_max} contents wait");
        }
        let (calls, waiting_max) = packs(4_096, 10);
        assert!(calls <= 20 && waiting_max == 5, "{calls} {waiting_max}");
        assert_eq!(next_look(Duration::ZERO, &StagingRow::default()), PACK_EVERY);
    }
}
