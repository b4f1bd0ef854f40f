//! A queue for master commands that need the disk. They run one at a time outside the heartbeat task, so that
//! a slow disk does not make the server look dead.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::{HEARTBEAT_COMMAND_AGAIN, HEARTBEAT_COMMANDS_WAITING_MAX};
use hay_common::model::SizeClass;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use crate::replicate::{CleanupOrder, Confirmation, Fill, Member, Replication};
use crate::server::stopping;
use crate::store::StoreError;

/// A queued command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Order {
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
    /// The queue only starts a fill. It takes long, so it runs as a separate task.
    Fill(Fill),
    /// Also runs as a separate task. It passes through the queue so that it cannot overtake a fill.
    CleanUp(CleanupOrder),
    Confirm(Vec<Confirmation>),
    /// Retries the confirmations that failed.
    Again,
}

/// The queue is full.
#[derive(Debug)]
pub(crate) struct TooMany;

#[derive(Default)]
struct Waiting {
    orders: VecDeque<Order>,
    /// Confirmations that could not be applied. They are retried until they succeed, because masters do not
    /// repeat them.
    failed: HashMap<VolumeId, Confirmation>,
    /// Numbers the heartbeat streams. Commands still pending when a stream ends are dropped, and the next
    /// stream repeats them.
    stream: u64,
}

impl Waiting {
    /// Returns the next command and the number of the stream that sent it.
    fn take(&mut self) -> Option<(u64, Order)> {
        let order = self.orders.pop_front()?;
        Some((self.stream, order))
    }

    /// Queues a retry of the failed confirmations, so that neither retries nor new commands starve.
    fn try_again(&mut self) {
        if !self.failed.is_empty() && !self.orders.contains(&Order::Again) {
            self.orders.push_back(Order::Again);
        }
    }
}

/// The command queue of one server.
pub(crate) struct Orders {
    replication: Arc<Replication>,
    waiting: Mutex<Waiting>,
    came: Notify,
    /// Volumes to include in the next report, whether or not their command succeeded.
    done: Mutex<HashSet<VolumeId>>,
    ended: Notify,
}

impl Orders {
    pub fn new(replication: Arc<Replication>) -> Arc<Self> {
        Arc::new(Self {
            replication,
            waiting: Mutex::default(),
            came: Notify::new(),
            done: Mutex::default(),
            ended: Notify::new(),
        })
    }

    /// Clears the queue when a new stream starts. The master repeats every command that still applies.
    pub fn begin(&self) {
        let mut waiting = self.waiting.lock();
        let stream = waiting.stream + 1;
        *waiting = Waiting { stream, ..Waiting::default() };
    }

    /// Queues a command unless it is already queued: masters repeat commands that take long.
    ///
    /// # Errors
    /// Returns `TooMany` and drops the command if the queue is full.
    pub fn give(&self, order: Order) -> Result<(), TooMany> {
        let mut waiting = self.waiting.lock();
        if waiting.orders.contains(&order) {
            return Ok(());
        }
        if waiting.orders.len() >= HEARTBEAT_COMMANDS_WAITING_MAX {
            return Err(TooMany);
        }
        waiting.orders.push_back(order);
        drop(waiting);
        self.came.notify_one();
        Ok(())
    }

    /// Waits until a command finishes, and returns the volumes to report.
    pub async fn done(&self) -> HashSet<VolumeId> {
        self.ended.notified().await;
        std::mem::take(&mut *self.done.lock())
    }

    /// Executes commands until `stopped` is set.
    pub async fn run(self: Arc<Self>, mut stopped: watch::Receiver<bool>) {
        let mut again = tokio::time::interval(HEARTBEAT_COMMAND_AGAIN);
        again.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let next = tokio::select! {
                // Check the timer first, so that a steady flow of commands cannot starve retries.
                biased;
                () = stopping(&mut stopped) => return,
                _ = again.tick() => {
                    self.waiting.lock().try_again();
                    continue;
                }
                next = self.next() => next,
            };
            let (stream, order) = next;
            let (own, stop) = (self.clone(), stopped.clone());
            // Shutdown does not cancel this, but waits for the change to finish.
            let done = self.replication.store().blocking(move || own.carry_out(stream, order, stop));
            if done.await.is_err() {
                tracing::error!("a master's command met a fault in the program");
            }
            self.ended.notify_one();
        }
    }

    async fn next(&self) -> (u64, Order) {
        loop {
            let next = self.waiting.lock().take();
            match next {
                Some(next) => return next,
                None => self.came.notified().await,
            }
        }
    }

    /// Blocks.
    fn carry_out(&self, stream: u64, order: Order, stopped: watch::Receiver<bool>) {
        let (volume, what, done) = match order {
            Order::Create { volume, epoch, class, members } => {
                (volume, "create", self.replication.create(volume, epoch, class, &members))
            }
            Order::Seal { volume, epoch } => (volume, "seal", self.replication.store().seal(volume, epoch)),
            Order::Fill(fill) if !self.replication.is_fill_due(&fill) => return,
            Order::Fill(fill) => return self.replication.fill(fill, stopped),
            Order::CleanUp(order) => return self.replication.clean_up(order, stopped),
            Order::Confirm(confirmations) => {
                return confirmations.into_iter().for_each(|said| self.confirm(stream, said));
            }
            Order::Again => {
                // Take them only now, because later confirmations may have superseded some.
                let failed = std::mem::take(&mut self.waiting.lock().failed);
                return failed.into_values().for_each(|said| self.confirm(stream, said));
            }
        };
        match done {
            Ok(()) => tracing::info!(%volume, what, "done as a master said"),
            // The next report shows that the command had no effect, and the master repeats it.
            Err(error) => log(volume, what, &error),
        }
        self.done.lock().insert(volume);
    }

    /// Applies a confirmation. A volume that was sealed while this server was down persists the new epoch
    /// now.
    fn confirm(&self, stream: u64, said: Confirmation) {
        let volume = said.volume;
        let taken = self.replication.confirm(&said);
        let mut waiting = self.waiting.lock();
        if waiting.stream != stream {
            return;
        }
        match taken {
            // This supersedes any earlier confirmation that failed.
            Ok(()) => drop(waiting.failed.remove(&volume)),
            Err(error) => {
                waiting.failed.insert(volume, said);
                drop(waiting);
                log(volume, "confirm", &error);
            }
        }
    }
}

fn log(volume: VolumeId, what: &'static str, error: &StoreError) {
    let cause = std::error::Error::source(error).map(ToString::to_string).unwrap_or_default();
    tracing::error!(%volume, what, %error, cause, "a master's command failed");
}

#[cfg(test)]
mod tests {
    use hay_client::Peers;
    use hay_common::clock::SystemClock;
    use hay_common::model::VolumeState;

    use super::*;
    use crate::replicate::standing::Part;
    use crate::store::tests::disk::{Call, Fault, FaultyDisk};
    use crate::store::tests::{EPOCH, SMALL, config, try_open};

    #[tokio::test(start_paused = true)]
    async fn what_could_not_be_confirmed_is_tried_again_though_other_orders_keep_coming() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), FaultyDisk::default());
        let store = Arc::new(try_open(config(dir.path()), Arc::new(disk.clone())).unwrap());
        store.create(SMALL, EPOCH, SizeClass::Small).unwrap();
        let (_hears, heard) = watch::channel(None);
        let random = hay_common::random::SeededRandom::shared(1);
        let tiers = crate::tiers::Tiers::open(
            Default::default(),
            "hot",
            store.clone(),
            SystemClock::shared(),
            random,
        );
        let replication =
            Replication::new(store.clone(), tiers, Peers::new(None), SystemClock::shared(), heard);
        let orders = Orders::new(replication);
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(orders.clone().run(stopped));

        let kind = std::io::ErrorKind::StorageFull;
        disk.set(Fault { call: Call::Publish, ends_with: "7.state", kind, partial: 0, once: true });
        let (state, part) = (VolumeState::Sealed, Part::Whole);
        let said = Confirmation { volume: SMALL, epoch: Epoch(9), state, part, members: Vec::new() };
        orders.give(Order::Confirm(vec![said])).unwrap();
        orders.done().await;
        assert_eq!(store.infos()[0].state, VolumeState::Writable);
        for epoch in 0..6 {
            orders.give(Order::Seal { volume: VolumeId(99), epoch: Epoch(epoch) }).unwrap();
            orders.done().await;
            tokio::time::advance(HEARTBEAT_COMMAND_AGAIN / 2).await;
        }
        assert_eq!((store.infos()[0].state, store.infos()[0].epoch), (VolumeState::Sealed, Epoch(9)));
    }
}
