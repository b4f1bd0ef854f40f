//! A caller's check that runs before a group is bootstrapped with empty state. Members that have state, or
//! that join an existing group, never run it.

use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::limits::BOOTSTRAP_POLL_INTERVAL;

/// The result of a [`BootstrapCheck`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Allow,
    /// The answer is not known yet, for this reason.
    Wait(String),
    /// An operator must act, for this reason.
    Refuse(String),
}

/// Decides whether a group may start with empty state. The default always allows it.
#[derive(Clone, Default)]
pub struct BootstrapCheck(Option<Arc<dyn Fn() -> BoxFuture<'static, Verdict> + Send + Sync>>);

impl BootstrapCheck {
    pub fn new<F>(check: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Verdict> + Send + 'static,
    {
        Self(Some(Arc::new(move || check().boxed())))
    }

    /// Runs the check once.
    pub async fn run(&self) -> Verdict {
        match &self.0 {
            Some(check) => check().await,
            None => Verdict::Allow,
        }
    }

    /// Repeats the check until it allows or refuses.
    ///
    /// # Errors
    /// Returns the reason for the refusal.
    pub async fn wait(&self) -> Result<(), String> {
        let mut logged = String::new();
        loop {
            match self.run().await {
                Verdict::Allow => return Ok(()),
                Verdict::Refuse(reason) => return Err(reason),
                Verdict::Wait(reason) if reason == logged => {}
                Verdict::Wait(reason) => {
                    tracing::info!(reason, "bootstrap postponed");
                    logged = reason;
                }
            }
            tokio::time::sleep(BOOTSTRAP_POLL_INTERVAL).await;
        }
    }
}

impl fmt::Debug for BootstrapCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BootstrapCheck").finish_non_exhaustive()
    }
}
