//! The apply thread, which owns the state machine, and its adapter for openraft.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use hay_blocking::Actor;
use hay_common::disk::is_full;
use hay_common::prefixed::encode_after;
use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageIOError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};

use super::disk_space::DiskSpace;
use super::health::Health;
use super::snapshot::{IncomingDir, PublishError, Published, SnapshotDir, Snapshots};
use super::types::{
    ApplyProgress, Batch, Entry, LogId, Membership, ProposerLink, Replies, SnapshotMeta, StorageError, Types,
};
use crate::limits::{APPLY_BATCH_ENTRIES_MAX, LOG_DISK_FULL_RETRY, SNAPSHOT_DISK_FULL_RETRY};
use crate::machine::{Compactor, StateError, StateMachine, describe_chain};

/// The last applied log id and membership. The state machine stores the encoded value as `applied`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Applied {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: Membership,
}

/// Format version, stored as the first byte of an encoded [`Applied`].
const APPLIED_FORMAT: u8 = 1;

impl Applied {
    fn encode(&self) -> Result<Bytes, StateError> {
        let encoded = encode_after(vec![APPLIED_FORMAT], self);
        encoded.map(Bytes::from).map_err(|e| StateError::Engine(Box::new(e)))
    }

    pub(crate) fn read(machine: &dyn StateMachine) -> Result<Self, StateError> {
        machine.applied()?.map_or_else(|| Ok(Self::default()), |bytes| Self::decode(&bytes))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let what = "the applied log position";
        match bytes.split_first() {
            Some((&APPLIED_FORMAT, body)) => postcard::from_bytes(body)
                .map_err(|_| StateError::Corrupt(format!("{what} cannot be decoded"))),
            Some((format, _)) => Err(StateError::NewerVersion {
                what: what.to_owned(),
                found: (*format).into(),
                known: APPLIED_FORMAT.into(),
            }),
            None => Err(StateError::Corrupt(format!("{what} is empty"))),
        }
    }
}

enum Work {
    Apply(Vec<Entry>, oneshot::Sender<Result<Vec<Replies>, StateError>>),
    Build(oneshot::Sender<Result<Arc<Published>, PublishError<StateError>>>),
    Install(SnapshotMeta, SnapshotDir, oneshot::Sender<Result<(), InstallError>>),
    /// Writes a snapshot that is not published.
    Scratch(oneshot::Sender<Result<IncomingDir, StateError>>),
    Compactor(oneshot::Sender<Compactor>),
    /// Takes the snapshot of a clean stop, even if the machine does not want one if the flag is set.
    Finish(bool),
    Stop,
}

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error("cannot store the snapshot")]
    Store(#[from] PublishError<io::Error>),
    #[error("the state machine cannot install the snapshot")]
    State(#[from] StateError),
}

impl InstallError {
    fn is_full(&self) -> bool {
        match self {
            Self::Store(error) => error.is_full(is_full),
            Self::State(error) => error.is_full(),
        }
    }
}

/// Handle to the apply thread, the snapshots and the apply progress. openraft makes one call at a time.
#[derive(Clone)]
pub(crate) struct Applier {
    actor: Actor<Work>,
    applied: Arc<Mutex<Applied>>,
    progress: Arc<watch::Sender<ApplyProgress>>,
    snapshots: Arc<Snapshots>,
    disk_space: Arc<DiskSpace>,
}

impl Applier {
    /// Starts the apply thread.
    pub(crate) fn start(
        health: Arc<Health>,
        machine: Box<dyn StateMachine>,
        applied: Applied,
        snapshots: Arc<Snapshots>,
        disk_space: Arc<DiskSpace>,
    ) -> io::Result<Self> {
        let progress = Arc::new(watch::Sender::new(ApplyProgress::At(applied.last)));
        let applied = Arc::new(Mutex::new(applied));
        let (shared, notifier) = (applied.clone(), progress.clone());
        let name = format!("{}-apply", health.group);
        *health.machine_warnings.lock() = machine.warnings();
        let mut worker = ApplyWorker {
            machine,
            applied: shared,
            progress: notifier,
            snapshots: snapshots.clone(),
            health,
        };
        let handler = move |work| worker.handle(work);
        let actor = Actor::spawn(snapshots.disk(), name, || Work::Stop, handler)?;
        Ok(Self { actor, applied, progress, snapshots, disk_space })
    }

    /// Stops the apply thread after its queued work and drops the state machine. Blocks.
    pub(crate) fn stop(&self) {
        if self.actor.stop(Work::Stop).is_err() {
            tracing::error!("apply thread panicked");
        }
    }

    /// Queues the snapshot of a clean stop. `is_required` overrides the machine's preference.
    pub(crate) fn queue_final_snapshot(&self, is_required: bool) {
        // The thread has stopped if this is not the first shutdown.
        let _ = self.actor.send(Work::Finish(is_required));
    }

    /// Writes a snapshot into a directory that is deleted when it is dropped.
    pub(crate) async fn scratch_snapshot(&self) -> Result<IncomingDir, StateError> {
        self.call(Work::Scratch).await.map_err(|error| StateError::Engine(Box::new(error)))?
    }

    pub(crate) async fn compactor(&self) -> Result<Compactor, StateError> {
        self.call(Work::Compactor).await.map_err(|error| StateError::Engine(Box::new(error)))
    }

    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.applied.lock().last.map(|id| id.index)
    }

    /// Subscribes to the apply progress.
    pub(crate) fn progress(&self) -> watch::Receiver<ApplyProgress> {
        self.progress.subscribe()
    }

    /// If `result` is an error, notifies waiting tasks that no more entries will be applied.
    fn mark_failed_on_error<T>(&self, result: Result<T, AnyError>) -> Result<T, AnyError> {
        if result.is_err() {
            self.progress.send_replace(ApplyProgress::Failed);
        }
        result
    }

    async fn call<T>(&self, work: impl FnOnce(oneshot::Sender<T>) -> Work) -> Result<T, AnyError> {
        let stopped = || AnyError::error("the apply thread has stopped");
        let (reply, response) = oneshot::channel();
        self.actor.send(work(reply)).map_err(|_| stopped())?;
        response.await.map_err(|_| stopped())
    }
}

/// Replaces the machine's state with `snapshot`, and returns the new position.
pub(crate) fn install_published(
    machine: &mut dyn StateMachine,
    snapshot: &Published,
) -> Result<Applied, StateError> {
    let applied =
        Applied { last: snapshot.meta.last_log_id, membership: snapshot.meta.last_membership.clone() };
    machine.install(&snapshot.state_dir(), applied.encode()?)?;
    Ok(applied)
}

struct ApplyWorker {
    machine: Box<dyn StateMachine>,
    applied: Arc<Mutex<Applied>>,
    progress: Arc<watch::Sender<ApplyProgress>>,
    snapshots: Arc<Snapshots>,
    health: Arc<Health>,
}

impl ApplyWorker {
    fn handle(&mut self, work: Work) -> ControlFlow<()> {
        // The work takes effect even if the caller no longer waits for the reply.
        match work {
            Work::Apply(entries, reply) => {
                let applied = self.apply(entries);
                drop(reply.send(self.report_damage(applied)));
                self.machine.after_apply();
            }
            Work::Build(reply) => drop(reply.send(self.build())),
            Work::Install(meta, from, reply) => drop(reply.send(self.install(&meta, &from))),
            Work::Scratch(reply) => drop(reply.send(self.scratch())),
            Work::Compactor(reply) => drop(reply.send(self.machine.compactor())),
            Work::Finish(is_required) => self.finish(is_required),
            Work::Stop => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    /// Must be called before Raft learns of an error, so that the damage is known when the group stops.
    fn report_damage<T>(&self, result: Result<T, StateError>) -> Result<T, StateError> {
        result.inspect_err(|error| self.health.report_if_corrupt(error))
    }

    fn scratch(&mut self) -> Result<IncomingDir, StateError> {
        *self.health.machine_warnings.lock() = self.machine.warnings();
        let what = format!("cannot write to {}", self.snapshots.dir().display());
        let dir = self.snapshots.incoming().map_err(|source| StateError::Io { what, source })?;
        let written = self.machine.snapshot(dir.path());
        self.report_damage(written).map(|()| dir)
    }

    fn finish(&mut self, is_required: bool) {
        let ApplyProgress::At(applied) = *self.progress.borrow() else { return };
        let is_behind = applied > self.snapshots.current().and_then(|current| current.meta.last_log_id);
        if is_behind
            && (is_required || self.machine.wants_final_snapshot())
            && let Err(error) = self.build()
        {
            let error = describe_chain(&error);
            tracing::warn!(
                group = self.health.group,
                error,
                "final snapshot failed; the log has all entries"
            );
        }
    }

    /// Applies the entries and returns the replies, grouped by entry.
    fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Replies>, StateError> {
        let mut replies = Vec::with_capacity(entries.len());
        let mut remaining = entries.into_iter();
        while !remaining.as_slice().is_empty() {
            replies.append(&mut self.apply_batch(remaining.by_ref().take(APPLY_BATCH_ENTRIES_MAX))?);
        }
        Ok(replies)
    }

    /// Applies the commands of all entries in one call, then groups the replies by entry.
    fn apply_batch(&mut self, entries: impl Iterator<Item = Entry>) -> Result<Vec<Replies>, StateError> {
        let mut next = self.applied.lock().clone();
        let mut commands = Vec::new();
        let mut entry_links: Vec<(usize, ProposerLink)> = Vec::with_capacity(APPLY_BATCH_ENTRIES_MAX);
        for entry in entries {
            next.last = Some(entry.log_id);
            let Batch(entry_commands, link) = match entry.payload {
                EntryPayload::Blank => Batch::default(),
                EntryPayload::Normal(batch) => batch,
                EntryPayload::Membership(membership) => {
                    next.membership = Membership::new(Some(entry.log_id), membership);
                    Batch::default()
                }
            };
            entry_links.push((entry_commands.len(), link));
            commands.extend(entry_commands);
        }
        let expected = commands.len();
        let replies = self.machine.apply(commands, next.encode()?)?;
        if replies.len() != expected {
            let what =
                format!("the state machine returned {} replies for {expected} commands", replies.len());
            return Err(StateError::Engine(what.into()));
        }
        self.set_applied(next);
        let mut replies = replies.into_iter();
        Ok(entry_links
            .into_iter()
            .map(|(count, link)| link.reply(replies.by_ref().take(count).collect()))
            .collect())
    }

    fn set_applied(&self, applied: Applied) {
        let last = applied.last;
        *self.applied.lock() = applied;
        self.progress.send_replace(ApplyProgress::At(last));
    }

    fn build(&mut self) -> Result<Arc<Published>, PublishError<StateError>> {
        let applied = self.applied.lock().clone();
        let id = applied.last.map_or_else(|| "0".to_owned(), |id| format!("{}-{}", id.index, id.leader_id));
        let meta =
            SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership, snapshot_id: id };
        let built = self.snapshots.publish(&meta, |dir| {
            self.machine.snapshot(dir).inspect_err(|error| self.health.report_if_corrupt(error))
        });
        built.inspect_err(|_| self.snapshots.discard())
    }

    /// Stores a received snapshot, then installs it. After a crash between the two steps, the next start
    /// installs it again. [`LogStore`](crate::storage::log::LogStore) waits for the install before it purges the log
    /// below the snapshot.
    fn install(&mut self, meta: &SnapshotMeta, from: &SnapshotDir) -> Result<(), InstallError> {
        // The snapshot is already stored if an earlier attempt failed on a full disk during the install.
        let stored = match self.snapshots.current() {
            Some(current) if current.meta == *meta => current,
            Some(_) | None => self.snapshots.adopt(meta, from)?,
        };
        let installed = install_published(self.machine.as_mut(), &stored);
        self.set_applied(self.report_damage(installed)?);
        Ok(())
    }
}

/// Joins the messages of an error and its sources, and logs the result.
fn log_error_chain(error: &(dyn std::error::Error + 'static)) -> AnyError {
    let message = describe_chain(error);
    tracing::error!(error = %message, "state machine failed, stopping this member");
    AnyError::error(message)
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let applied = self.applied.lock().clone();
        Ok((applied.last, applied.membership))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Replies>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let result = self.call(|reply| Work::Apply(entries, reply)).await;
        let result =
            self.mark_failed_on_error(result.and_then(|applied| applied.map_err(|e| log_error_chain(&e))));
        result.map_err(|e| StorageIOError::write_state_machine(e).into())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotDir>, StorageError> {
        let snapshots = self.snapshots.clone();
        let disk = snapshots.disk().clone();
        let created = hay_blocking::blocking(disk.as_ref(), move || snapshots.incoming()).await;
        let created =
            created.map_err(|e| AnyError::new(&e)).and_then(|created| created.map_err(|e| AnyError::new(&e)));
        created
            .map(|dir| Box::new(SnapshotDir::Incoming(Arc::new(dir))))
            .map_err(|e| StorageIOError::write_snapshot(None, e).into())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotDir>,
    ) -> Result<(), StorageError> {
        // Wait while the disk is full. Raft waits too (see `LogStore::purge`), and the leader does not count
        // on this member meanwhile.
        let mut waiting = None;
        let result = loop {
            match self.call(|reply| Work::Install(meta.clone(), (*snapshot).clone(), reply)).await {
                Ok(Err(error)) if error.is_full() && !self.disk_space.is_closing() => {
                    waiting.get_or_insert_with(|| self.disk_space.wait(self.snapshots.dir()));
                    tokio::time::sleep(LOG_DISK_FULL_RETRY).await;
                }
                other => break other,
            }
        };
        drop(waiting);
        let result = self
            .mark_failed_on_error(result.and_then(|installed| installed.map_err(|e| log_error_chain(&e))));
        result.map_err(|e| StorageIOError::write_snapshot(Some(meta.signature()), e).into())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, StorageError> {
        Ok(self.snapshots.current().map(as_snapshot))
    }
}

impl RaftSnapshotBuilder<Types> for Applier {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, StorageError> {
        // Retry from here instead of waiting on the apply thread, which must keep applying committed entries.
        // Otherwise a leader whose log still has space would answer no requests.
        let mut logged = false;
        let result = loop {
            match self.call(Work::Build).await {
                Ok(Err(error)) if error.is_full(StateError::is_full) && !self.disk_space.is_closing() => {
                    if !std::mem::replace(&mut logged, true) {
                        let dir = self.snapshots.dir().display();
                        tracing::error!(%dir, "disk full, snapshot postponed; the log grows until space is freed");
                    }
                    tokio::time::sleep(SNAPSHOT_DISK_FULL_RETRY).await;
                }
                other => break other,
            }
        };
        let result = result.and_then(|built| built.map_err(|e| log_error_chain(&e)));
        result.map(as_snapshot).map_err(|e| StorageIOError::write_snapshot(None, e).into())
    }
}

fn as_snapshot(published: Arc<Published>) -> Snapshot<Types> {
    Snapshot { meta: published.meta.clone(), snapshot: Box::new(SnapshotDir::Published(published)) }
}
