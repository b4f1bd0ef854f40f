//! Periodic background jobs on the store: refreshing the free space, probing the disk and publishing statistics.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use hay_common::limits::FREE_SPACE_CHECK_INTERVAL;
use hay_jobs::{Job, JobBoard, Next, Progress};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;

use crate::limits::{DISK_PROBE_CHECK_EVERY, STORE_STATS_EVERY};
use crate::store::Store;

/// Notices a read-only disk, closes replaced files and refreshes the free space until `stopped` is set.
pub(crate) fn refresh_space(
    board: &JobBoard,
    store: Arc<Store>,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + use<> {
    run::<RefreshSpace>(board, store, stopped)
}

/// Times a sync whenever the disk is idle or seems slow, until `stopped` is set.
pub(crate) fn probe_disk(
    board: &JobBoard,
    store: Arc<Store>,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + use<> {
    run::<ProbeDisk>(board, store, stopped)
}

/// Publishes the store's statistics as gauges until `stopped` is set.
pub(crate) fn publish_stats(
    board: &JobBoard,
    store: Arc<Store>,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + use<> {
    run::<PublishStats>(board, store, stopped)
}

/// A blocking call on the store that repeats at a fixed interval.
trait StoreCall: Send + 'static {
    const NAME: &'static str;
    const INTERVAL: Duration;

    fn call(store: &Store);
}

struct RefreshSpace;

impl StoreCall for RefreshSpace {
    const NAME: &'static str = "free-space";
    const INTERVAL: Duration = FREE_SPACE_CHECK_INTERVAL;

    fn call(store: &Store) {
        store.detect_read_only();
        store.refresh_space();
    }
}

struct ProbeDisk;

impl StoreCall for ProbeDisk {
    const NAME: &'static str = "disk-probe";
    const INTERVAL: Duration = DISK_PROBE_CHECK_EVERY;

    fn call(store: &Store) {
        store.probe_disk();
    }
}

struct PublishStats;

impl StoreCall for PublishStats {
    const NAME: &'static str = "store-stats";
    const INTERVAL: Duration = STORE_STATS_EVERY;

    fn call(store: &Store) {
        store.publish_stats();
    }
}

struct StoreJob<C> {
    call: PhantomData<C>,
    store: Arc<Store>,
    /// Each running call holds a clone. Nothing is sent.
    in_flight: mpsc::Sender<()>,
}

impl<C: StoreCall> Job for StoreJob<C> {
    const NAME: &'static str = C::NAME;
    type Error = JoinError;

    async fn run(&mut self, _: &Progress) -> Result<Next, JoinError> {
        let (store, in_flight) = (self.store.clone(), self.in_flight.clone());
        let call = move || {
            C::call(&store);
            drop(store);
            drop(in_flight);
        };
        self.store.blocking(call).await?;
        Ok(Next::Idle(C::INTERVAL))
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        C::INTERVAL
    }
}

fn run<C: StoreCall>(
    board: &JobBoard,
    store: Arc<Store>,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + use<C> {
    let (in_flight, mut calls) = mpsc::channel(1);
    let job = board.run(StoreJob::<C> { call: PhantomData, store, in_flight }, stopped);
    async move {
        job.await;
        // Wait for a running call, which would keep the store's directory locked after the shutdown.
        calls.recv().await;
    }
}
