//! Measures the free space periodically. See [`crate::server::state::free_space`].

use std::sync::Arc;
use std::time::Duration;

use hay_common::limits::FREE_SPACE_CHECK_INTERVAL;
use hay_jobs::{Job, Next, Progress};
use tokio::task::JoinError;

use crate::server::core::Core;

pub(in crate::server) struct FreeSpaceCheck {
    core: Arc<Core>,
}

impl FreeSpaceCheck {
    pub fn new(core: Arc<Core>) -> Self {
        Self { core }
    }
}

impl Job for FreeSpaceCheck {
    const NAME: &'static str = "free-space";
    type Error = JoinError;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, JoinError> {
        let core = self.core.clone();
        tokio::task::spawn_blocking(move || core.reserve.measure()).await?;
        Ok(Next::Idle(FREE_SPACE_CHECK_INTERVAL))
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        FREE_SPACE_CHECK_INTERVAL
    }
}
