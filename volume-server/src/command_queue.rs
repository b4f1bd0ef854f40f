//! A queue for master commands that need the disk. They run one at a time outside the heartbeat task, so that
//! a slow disk does not make the server look dead.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::{COMMAND_RESEND_INTERVAL, HEARTBEAT_COMMANDS_QUEUED_MAX};
use hay_common::model::SizeClass;
use hay_common::tiers::ShardCommand;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::replicate::{CleanupCommand, Confirmation, Fill, Member, Replication};
use crate::shutdown::stopping;
use crate::store::StoreError;

/// A queued command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QueuedCommand {
    Create {
        volume: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: Vec<Member>,
    },
    Seal {
        volume: VolumeId,
        epoch: Epoch,
    },
    /// Copies a replica from other servers (a *fill*). That takes long, so the queue only starts a task for it.
    Fill(Fill),
    /// Also runs as a separate task. It passes through the queue so that it cannot overtake a fill.
    CleanUp(CleanupCommand),
    Shard(ShardCommand),
    /// Applies the master's statements of each volume's current epoch and members.
    Confirm(Vec<Confirmation>),
    /// Retries the confirmations that failed.
    RetryConfirmations,
}

/// The queue is full.
#[derive(Debug)]
pub(crate) struct QueueFull;

#[derive(Default)]
struct QueueState {
    queue: VecDeque<QueuedCommand>,
    /// Confirmations that could not be applied. They are retried until they succeed, because masters do not
    /// repeat them.
    failed: HashMap<VolumeId, Confirmation>,
    /// Numbers the heartbeat streams. Commands still pending when a stream ends are dropped, and the next
    /// stream repeats them.
    stream: u64,
}

impl QueueState {
    /// Returns the next command and the number of the stream that sent it.
    fn take(&mut self) -> Option<(u64, QueuedCommand)> {
        let command = self.queue.pop_front()?;
        Some((self.stream, command))
    }

    /// Queues a retry of the failed confirmations, so that neither retries nor new commands starve.
    fn queue_retry(&mut self) {
        if !self.failed.is_empty() && !self.queue.contains(&QueuedCommand::RetryConfirmations) {
            self.queue.push_back(QueuedCommand::RetryConfirmations);
        }
    }
}

/// The command queue of one server.
pub(crate) struct CommandQueue {
    replication: Arc<Replication>,
    queue_state: Mutex<QueueState>,
    queued: Notify,
    /// Volumes to include in the next report, whether or not their command succeeded.
    done: Mutex<HashSet<VolumeId>>,
    finished: Notify,
}

impl CommandQueue {
    pub fn new(replication: Arc<Replication>) -> Arc<Self> {
        Arc::new(Self {
            replication,
            queue_state: Mutex::default(),
            queued: Notify::new(),
            done: Mutex::default(),
            finished: Notify::new(),
        })
    }

    /// Clears the queue when a new stream starts. The master repeats every command that still applies.
    pub fn begin(&self) {
        let mut queue_state = self.queue_state.lock();
        let stream = queue_state.stream + 1;
        *queue_state = QueueState { stream, ..QueueState::default() };
    }

    /// Queues a command unless it is already queued: masters repeat commands that take long.
    ///
    /// # Errors
    /// Returns `QueueFull` and drops the command if the queue is full.
    pub fn push(&self, command: QueuedCommand) -> Result<(), QueueFull> {
        let mut queue_state = self.queue_state.lock();
        if queue_state.queue.contains(&command) {
            return Ok(());
        }
        if queue_state.queue.len() >= HEARTBEAT_COMMANDS_QUEUED_MAX {
            return Err(QueueFull);
        }
        queue_state.queue.push_back(command);
        drop(queue_state);
        self.queued.notify_one();
        Ok(())
    }

    /// Waits until a command finishes, and returns the volumes to report.
    pub async fn done(&self) -> HashSet<VolumeId> {
        self.finished.notified().await;
        std::mem::take(&mut *self.done.lock())
    }

    /// Executes commands until `stopped` is set.
    pub async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        let mut retry_timer = tokio::time::interval(COMMAND_RESEND_INTERVAL);
        retry_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let next = tokio::select! {
                // Check the timer first, so that a steady flow of commands cannot starve retries.
                biased;
                () = stopping(&mut stopped) => return,
                _ = retry_timer.tick() => {
                    self.queue_state.lock().queue_retry();
                    continue;
                }
                next = self.next() => next,
            };
            let (stream, command) = next;
            let (this, stop) = (self.clone(), stopped.clone());
            // Shutdown does not cancel this, but waits for the change to finish.
            let done = self.replication.store().blocking(move || this.execute(stream, command, stop));
            if done.await.is_err() {
                tracing::error!("master command panicked");
            }
            self.finished.notify_one();
        }
    }

    async fn next(&self) -> (u64, QueuedCommand) {
        loop {
            let next = self.queue_state.lock().take();
            match next {
                Some(next) => return next,
                None => self.queued.notified().await,
            }
        }
    }

    /// Executes one command. Blocks.
    fn execute(&self, stream: u64, command: QueuedCommand, stopped: watch::Receiver<bool>) {
        let (volume, command_name, result) = match command {
            QueuedCommand::Create { volume, epoch, class, members } => {
                (volume, "create", self.replication.create(volume, epoch, class, &members))
            }
            QueuedCommand::Seal { volume, epoch } => {
                (volume, "seal", self.replication.store().seal(volume, epoch))
            }
            QueuedCommand::Fill(fill) if !self.replication.is_fill_due(&fill) => return,
            QueuedCommand::Fill(fill) => return self.replication.fill(fill, stopped),
            QueuedCommand::CleanUp(command) => return self.replication.clean_up(command, stopped),
            QueuedCommand::Shard(command) => return self.replication.execute_shard_command(command, stopped),
            QueuedCommand::Confirm(confirmations) => {
                return confirmations.into_iter().for_each(|confirmation| self.confirm(stream, confirmation));
            }
            QueuedCommand::RetryConfirmations => {
                // Take them only now, because later confirmations may have superseded some.
                let failed = std::mem::take(&mut self.queue_state.lock().failed);
                return failed.into_values().for_each(|confirmation| self.confirm(stream, confirmation));
            }
        };
        match result {
            // Log at debug level, because a first start creates dozens of volumes.
            Ok(()) if command_name == "create" => tracing::debug!(%volume, "volume created"),
            Ok(()) => tracing::info!(%volume, "volume sealed"),
            // The next report shows that the command had no effect, and the master repeats it.
            Err(error) => log_failure(volume, command_name, &error),
        }
        self.done.lock().insert(volume);
    }

    /// Applies a confirmation. A volume that was sealed while this server was down persists the new epoch
    /// now.
    fn confirm(&self, stream: u64, confirmation: Confirmation) {
        let volume = confirmation.volume;
        let applied = self.replication.confirm(&confirmation);
        let mut queue_state = self.queue_state.lock();
        if queue_state.stream != stream {
            return;
        }
        match applied {
            // This supersedes any earlier confirmation that failed.
            Ok(()) => drop(queue_state.failed.remove(&volume)),
            Err(error) => {
                queue_state.failed.insert(volume, confirmation);
                drop(queue_state);
                log_failure(volume, "confirm", &error);
            }
        }
    }
}

fn log_failure(volume: VolumeId, command_name: &'static str, error: &StoreError) {
    tracing::error!(%volume, command = command_name, error = error.full_message(), "master command failed");
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::Peers;
    use hay_common::clock::SystemClock;
    use hay_common::model::VolumeState;

    use super::*;
    use crate::replicate::status::Membership;
    use crate::store::tests::disk::{Call, Fault, FaultyDisk};
    use crate::store::tests::{EPOCH, SMALL, config, try_open};

    #[tokio::test(start_paused = true)]
    async fn confirmation_retries_are_not_starved_by_commands() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), FaultyDisk::default());
        let store = Arc::new(try_open(config(dir.path()), Arc::new(disk.clone())).unwrap());
        store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
        let (_last_contact_tx, last_contact) = watch::channel(None);
        let random = hay_common::random::SeededRandom::shared(1);
        let tiers = crate::tiers::Tiers::open(
            Default::default(),
            "hot",
            store.clone(),
            hay_cluster_client::Peers::new(None),
            SystemClock::shared(),
            random,
        );
        let replication =
            Replication::new(store.clone(), tiers, Peers::new(None), SystemClock::shared(), last_contact);
        let queue = CommandQueue::new(replication);
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(queue.clone().run(stopped));

        let kind = std::io::ErrorKind::StorageFull;
        disk.set(Fault { call: Call::Publish, ends_with: "7.state", kind, partial: 0, once: true });
        let (state, membership) = (VolumeState::Sealed, Membership::Member);
        let confirmation =
            Confirmation { volume: SMALL, epoch: Epoch(9), state, membership, members: Vec::new() };
        queue.push(QueuedCommand::Confirm(vec![confirmation])).unwrap();
        queue.done().await;
        assert_eq!(store.infos()[0].state, VolumeState::Writable);
        for epoch in 0..6 {
            queue.push(QueuedCommand::Seal { volume: VolumeId(99), epoch: Epoch(epoch) }).unwrap();
            queue.done().await;
            tokio::time::advance(COMMAND_RESEND_INTERVAL / 2).await;
        }
        assert_eq!((store.infos()[0].state, store.infos()[0].epoch), (VolumeState::Sealed, Epoch(9)));
    }
}
