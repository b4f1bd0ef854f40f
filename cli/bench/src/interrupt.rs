//! Handles Ctrl-C, so that a run can end its current time slice and clean up before exiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_command::CommandError;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

/// Whether the run was interrupted.
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Starts listening for Ctrl-C on `runtime`.
    pub fn listen(runtime: &Runtime) -> Self {
        let flag = Arc::new(AtomicBool::new(false));
        let task_flag = flag.clone();
        runtime.spawn(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                task_flag.store(true, Ordering::Relaxed);
            }
        });
        Self(flag)
    }

    /// Also treats SIGTERM as an interruption, for a run whose child process would otherwise outlive it.
    pub fn including_sigterm(self, runtime: &Runtime) -> Self {
        let flag = self.0.clone();
        runtime.spawn(async move {
            if let Ok(mut terminate) = signal(SignalKind::terminate())
                && terminate.recv().await.is_some()
            {
                flag.store(true, Ordering::Relaxed);
            }
        });
        self
    }

    /// The flag that an interruption sets.
    pub fn flag(&self) -> &AtomicBool {
        &self.0
    }

    /// Fails if the run was interrupted.
    pub fn check(&self) -> Result<(), CommandError> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(CommandError { code: "interrupted".into(), ..CommandError::local("interrupted") }),
            false => Ok(()),
        }
    }
}
