//! Delivers events to webhook targets (docs/events.md).
//!
//! The leader runs one task for each pair of tree and target, so a failing target delays no other. A deposed
//! leader's tasks may overlap with its successor's for a moment. That only repeats events: each task sends in the
//! feed's order from a position that was delivered, and a stored cursor never moves back.

mod delivery;
mod sender;

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::events::query::{TargetState, target_states};
use hay_rpc::credential::ClusterKey;
use tokio::task::JoinHandle;

use self::sender::Sender;
use super::Filer;
use super::core::Core;
use super::jobs::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::WEBHOOK_POLL_INTERVAL;
use crate::store::Effort;

impl Filer {
    /// Starts the delivery of webhooks, which stops with the filer. Signing secrets are derived from `key`.
    pub fn deliver_events(&self, key: Arc<ClusterKey>) {
        let (core, leadership) = (self.core.clone(), Leadership::watch(&self.core));
        self.start_job(Webhooks { core, leadership, key, running: HashMap::new() });
    }
}

/// Keeps the running tasks in line with the stored targets and cursors.
struct Webhooks {
    core: Arc<Core>,
    leadership: Leadership,
    key: Arc<ClusterKey>,
    running: HashMap<String, RunningTarget>,
}

struct RunningTarget {
    sender: Arc<Sender>,
    tasks: HashMap<TenantId, Task>,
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
            self.publish(&[]);
            return Ok(STANDBY);
        }
        standby_if_deposed(self.reconcile().await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }
}

impl Webhooks {
    async fn reconcile(&mut self) -> Result<Next, Failure> {
        let states = self.core.reader.query(Effort::Large, target_states).await?;
        self.publish(&states);
        let mut previous = std::mem::take(&mut self.running);
        for TargetState { row, cursors, .. } in states.into_iter().filter(|state| !state.is_paused) {
            let (sender, mut old_tasks) =
                match previous.remove(&row.name).filter(|old| old.sender.target == row) {
                    Some(old) => (old.sender, old.tasks),
                    None => (Arc::new(Sender::new(row, &self.key)), HashMap::new()),
                };
            let mut tasks = HashMap::new();
            for cursor in cursors {
                let tree = cursor.tree;
                let start = || Task(tokio::spawn(delivery::run(self.core.clone(), sender.clone(), cursor)));
                tasks.insert(
                    tree,
                    old_tasks.remove(&tree).filter(|task| !task.0.is_finished()).unwrap_or_else(start),
                );
            }
            self.running.insert(sender.target.name.clone(), RunningTarget { sender, tasks });
        }
        if !self.running.is_empty() {
            self.core.reader.poll_watched_rows().await;
        }
        Ok(Next::Idle(WEBHOOK_POLL_INTERVAL))
    }

    fn publish(&self, states: &[TargetState]) {
        let failing = states.iter().filter(|state| state.is_paused || state.status().problem.is_some());
        metrics::gauge!("hay_filer_webhook_targets_failing").set(failing.count() as f64);
        let oldest_ms = states.iter().filter_map(|state| state.status().waiting_ms).min();
        let lag_ms = oldest_ms.map_or(0, |ms| self.core.clock.wall_ms().saturating_sub(ms));
        metrics::gauge!("hay_filer_webhook_lag_seconds").set(lag_ms as f64 / 1e3);
    }
}
