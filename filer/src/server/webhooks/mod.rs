//! Delivers events to webhook targets (docs/guides/webhooks.md).
//!
//! The leader runs one task for each pair of tree and target with waiting changes, so a failing target delays no other,
//! and an idle tree costs nothing. A deposed leader's tasks may overlap with its successor's for a moment. That only
//! repeats events: each task sends in the feed's order from a position that was delivered, and a stored cursor never
//! moves back.
//!
//! A target gets at most 8 concurrent requests, each for another tree. It is served for 1,000 trees at once, and
//! further ones take turns. A tree's undelivered events survive 64 replacements or deletions of rules for all tenants,
//! after which the changes of the older rules count as missed.

mod delivery;
mod sender;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::events::query::{TargetState, target_states};
use hay_namespace::rows::Rows;
use hay_namespace::schema::events::CursorRow;
use hay_rpc::credential::ClusterKey;
use tokio::task::JoinHandle;

use self::sender::Sender;
use super::Filer;
use super::core::Core;
use super::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::{CHANGES_BATCH_DELAY, WEBHOOK_POLL_INTERVAL, WEBHOOK_TASKS_MAX};
use crate::row_watch::{ANY_WEBHOOK_CURSOR, RowNotifier};
use crate::store::Effort;

impl Filer {
    /// Starts the delivery of webhooks, which stops with the filer. Signing secrets are derived from `key`.
    pub fn deliver_events(&self, key: Arc<ClusterKey>) {
        let (core, leadership) = (self.core.clone(), Leadership::watch(&self.core));
        self.start_job(Webhooks { core, leadership, key, running: HashMap::new(), cursors: None });
    }
}

/// Keeps the running tasks in line with the stored targets and cursors.
struct Webhooks {
    core: Arc<Core>,
    leadership: Leadership,
    key: Arc<ClusterKey>,
    running: HashMap<String, RunningTarget>,
    /// Set while there are targets. It saves an idle tree's first event the wait for the next poll.
    cursors: Option<RowNotifier>,
}

struct RunningTarget {
    sender: Arc<Sender>,
    tasks: HashMap<TenantId, Task>,
    /// The trees after this one are next.
    last_started: Option<TenantId>,
}

impl RunningTarget {
    fn start_tasks(&mut self, core: &Arc<Core>, cursors: Vec<CursorRow>) {
        self.sender.is_crowded.store(cursors.len() > WEBHOOK_TASKS_MAX, Ordering::Relaxed);
        self.tasks.retain(|_, task| !task.0.is_finished());
        for cursor in cursors {
            let tree = cursor.tree;
            if self.tasks.len() < WEBHOOK_TASKS_MAX && !self.tasks.contains_key(&tree) {
                let task = Task(tokio::spawn(delivery::run(core.clone(), self.sender.clone(), cursor)));
                self.tasks.insert(tree, task);
                self.last_started = Some(tree);
            }
        }
    }
}

struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Job for Webhooks {
    const NAME: &'static str = "webhooks";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            self.running.clear();
            self.cursors = None;
            self.publish(&[]);
            return Ok(STANDBY);
        }
        standby_if_deposed(self.reconcile().await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        let Some(cursors) = &mut self.cursors else { return self.leadership.changed().await };
        tokio::select! {
            () = self.leadership.changed() => {}
            () = cursors.fired() => tokio::time::sleep(CHANGES_BATCH_DELAY).await,
        }
    }
}

impl Webhooks {
    async fn reconcile(&mut self) -> Result<Next, Failure> {
        if let Some(cursors) = &mut self.cursors {
            cursors.reset();
        }
        let last_started =
            |(name, target): (&String, &RunningTarget)| Some((name.clone(), target.last_started?));
        let after = self.running.iter().filter_map(last_started).collect();
        let read = move |rows: &dyn Rows| target_states(rows, &after, WEBHOOK_TASKS_MAX + 1);
        let states = self.core.reader.query(Effort::Large, read).await?;
        self.publish(&states);
        let mut previous = std::mem::take(&mut self.running);
        for TargetState { row, cursors, .. } in states.into_iter().filter(|state| !state.is_paused) {
            let name = row.name.clone();
            let mut target =
                previous.remove(&name).filter(|old| old.sender.target == row).unwrap_or_else(|| {
                    let sender = Arc::new(Sender::new(row, &self.key));
                    RunningTarget { sender, tasks: HashMap::new(), last_started: None }
                });
            target.start_tasks(&self.core, cursors);
            self.running.insert(name, target);
        }
        if self.running.is_empty() {
            self.cursors = None;
        } else {
            let watches = self.core.reader.watches();
            self.cursors.get_or_insert_with(|| watches.subscribe(vec![(ANY_WEBHOOK_CURSOR.to_vec(), None)]));
            self.core.reader.poll_watched_rows().await;
        }
        Ok(Next::Idle(WEBHOOK_POLL_INTERVAL))
    }

    fn publish(&self, states: &[TargetState]) {
        let failing = states.iter().filter(|state| state.is_failing());
        metrics::gauge!("hay_filer_webhook_targets_failing").set(failing.count() as f64);
        let oldest_ms = states.iter().filter_map(|state| state.status().waiting_ms).min();
        let lag_ms = oldest_ms.map_or(0, |ms| self.core.clock.wall_ms().saturating_sub(ms));
        metrics::gauge!("hay_filer_webhook_lag_seconds").set(lag_ms as f64 / 1e3);
    }
}
