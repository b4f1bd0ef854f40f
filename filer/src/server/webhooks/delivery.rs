//! Follows one tree's feed for one target.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::command::Op;
use hay_namespace::events::pending::{Notification, Pending, pending};
use hay_namespace::rows::Rows;
use hay_namespace::schema::events::{Checkpoint, CursorRow};
use hay_namespace::schema::keys;
use tokio::time::{sleep, timeout};

use super::sender::Sender;
use crate::limits::{
    CHANGES_BATCH_DELAY, WEBHOOK_CHECKPOINT_INTERVAL, WEBHOOK_RETRIES, WEBHOOK_TURN_FAILURES_MAX,
};
use crate::server::core::Core;
use crate::server::requests::feed::feed_owner;
use crate::store::Effort;

/// Runs until the cursor is closed, the tree's turn ends, the target changes or the metadata fails. If the cursor is
/// still open, the job later starts a new task from there.
pub(super) async fn run(core: Arc<Core>, sender: Arc<Sender>, cursor: CursorRow) {
    let CursorRow { tree, position, status, .. } = cursor;
    let stored = Checkpoint { position, lost: 0..0, waiting_ms: status.waiting_ms, problem: status.problem };
    let stored_at = core.clock.monotonic();
    let mut delivery = Delivery {
        core,
        sender,
        tree,
        current: stored.clone(),
        stored,
        stored_at,
        failures: 0,
        sent: Vec::new(),
    };
    if let Err(error) = delivery.follow().await
        && error.code != ErrorCode::NotLeader
    {
        delivery.fail(format!("the filer cannot follow the change feed: {error}"));
        // If this fails too, the metadata is unavailable, which the status shows anyway.
        let _ = delivery.store_changes().await;
    }
}

struct Delivery {
    core: Arc<Core>,
    sender: Arc<Sender>,
    tree: TenantId,
    current: Checkpoint,
    stored: Checkpoint,
    /// On the monotonic clock.
    stored_at: Duration,
    /// Consecutive failed requests.
    failures: u32,
    /// The accepted events of an unfinished page. A position cannot point between two events of one change, and
    /// a receiver with a rate limit would otherwise get only the first, again and again.
    sent: Vec<Notification>,
}

impl Delivery {
    async fn follow(&mut self) -> Result<(), Failure> {
        let mut feed = self.core.reader.watches().subscribe(vec![(keys::feed(self.tree), None)]);
        let start = self.current.position;
        loop {
            feed.reset();

            let Some(more) = self.deliver_page().await? else { return self.store_changes().await.map(drop) };
            let is_news =
                self.current.problem != self.stored.problem || self.current.lost != self.stored.lost;
            let had_turn =
                !more || self.current.position > start || self.failures >= WEBHOOK_TURN_FAILURES_MAX;
            let must_yield = had_turn && self.sender.is_crowded.load(Ordering::Relaxed);
            if is_news || must_yield || self.until_checkpoint().is_zero() {
                // At the feed's end, even an unchanged checkpoint closes the cursor.
                let is_open = if more { self.store_changes().await? } else { self.store().await? };
                if must_yield || !is_open {
                    return Ok(());
                }
            }
            if self.failures > 0 {
                let pause = WEBHOOK_RETRIES.pause(self.failures, self.core.random.as_ref());
                sleep(pause.unwrap_or(WEBHOOK_RETRIES.max_delay)).await;
            } else if !more {
                let _ = timeout(self.until_checkpoint(), feed.fired()).await;
                sleep(CHANGES_BATCH_DELAY).await;
            }
        }
    }

    /// Returns whether more changes are waiting, or `None` if this task is obsolete.
    async fn deliver_page(&mut self) -> Result<Option<bool>, Failure> {
        let (sender, tree, position) = (self.sender.clone(), self.tree, self.current.position);
        // Taken before the read, so that it also bounds the pages in memory. The semaphore is never closed.
        let _permit = sender.permits.clone().acquire_owned().await;
        // A leader that is cut off must not send to a target that has been changed meanwhile.
        self.core.backend.read_barrier().await?;
        let read = move |rows: &dyn Rows| pending(rows, &sender.target, tree, position);
        let page = self.core.reader.query_as(feed_owner(Some(tree)), Effort::Large, read).await?;
        let Some(page) = page else { return Ok(None) };
        self.current.position = page.span.start;
        if page.is_lost {
            self.current.lost = page.span.clone();
        }
        if !self.send(&page).await {
            return Ok(Some(true));
        }
        self.current.position = page.span.end;
        self.current.waiting_ms = self.current.waiting_ms.filter(|_| page.more);
        self.succeed();
        Ok(Some(page.more))
    }

    /// Returns whether the whole page was sent. It stops at a failure, and when a checkpoint is due.
    async fn send(&mut self, page: &Pending) -> bool {
        self.sent.retain(|event| page.notifications.contains(event));
        let unsent: Vec<_> =
            page.notifications.iter().filter(|event| !self.sent.contains(event)).cloned().collect();
        for (index, batch) in unsent.chunks(self.sender.target.batch_events.max(1) as usize).enumerate() {
            if let Some(next) = batch.first().filter(|_| !page.is_lost) {
                (self.current.position, self.current.waiting_ms) = (next.number - 1, Some(next.ms));
            }
            if index > 0 && self.until_checkpoint().is_zero() {
                return false;
            }
            if let Err(problem) = self.sender.send(batch, self.core.clock.wall_ms()).await {
                self.fail(problem);
                return false;
            }
            self.succeed();
            self.sent.extend_from_slice(batch);
        }
        self.sent.clear();
        true
    }

    fn fail(&mut self, problem: String) {
        if self.current.problem.is_none() {
            tracing::warn!(webhook = self.sender.target.name, tenant = %self.tree, problem, "webhook delivery failed");
        }
        self.current.problem = Some(problem);
        self.failures = self.failures.saturating_add(1);
    }

    fn succeed(&mut self) {
        self.failures = 0;
        if self.current.problem.take().is_some() {
            tracing::info!(webhook = self.sender.target.name, tenant = %self.tree, "webhook delivery recovered");
        }
    }

    fn until_checkpoint(&self) -> Duration {
        (self.stored_at + WEBHOOK_CHECKPOINT_INTERVAL).saturating_sub(self.core.clock.monotonic())
    }

    async fn store_changes(&mut self) -> Result<bool, Failure> {
        if self.current == self.stored { Ok(true) } else { self.store().await }
    }

    /// Returns whether the cursor is still open.
    async fn store(&mut self) -> Result<bool, Failure> {
        let (tenant, target) = (self.tree, self.sender.target.name.clone());
        let op =
            Op::AdvanceWebhook { tenant, target: target.clone(), checkpoint: Box::new(self.current.clone()) };
        let step = self.core.propose_step(op).await?;
        let lost = step.done;
        if lost > 0 {
            tracing::error!(webhook = target, %tenant, changes = lost, "changes expired before their delivery");
        }
        metrics::counter!("hay_filer_webhook_lost_changes_total", "target" => target).increment(lost);
        (self.stored, self.stored_at) = (self.current.clone(), self.core.clock.monotonic());
        Ok(step.more)
    }
}
