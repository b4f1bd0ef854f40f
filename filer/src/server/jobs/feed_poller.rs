//! Runs while clients wait for changes. It polls a shared database once for all of them, and forgets clients
//! that have left.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hay_jobs::{Job, Next, Progress};

use crate::limits::CHANGES_DATABASE_POLL_INTERVAL;
use crate::server::core::Core;

pub(in crate::server) struct FeedPoller {
    core: Arc<Core>,
}

impl FeedPoller {
    pub fn new(core: Arc<Core>) -> Self {
        Self { core }
    }
}

impl Job for FeedPoller {
    const NAME: &'static str = "change-feed-poll";
    type Error = Infallible;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Infallible> {
        let is_empty = self.core.feed_waiters.remove_stale(self.core.clock.monotonic());
        self.core.reader.poll_watched_rows().await;
        Ok(if is_empty { Next::Idle(Duration::MAX) } else { Next::Throttle(CHANGES_DATABASE_POLL_INTERVAL) })
    }

    async fn wakeup(&mut self) {
        self.core.feed_waiters.wait_for_waiter().await;
    }
}
