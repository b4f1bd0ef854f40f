//! Ctrl-C: the slice in work ends, what a run has made is removed, and only then the process ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_command::Stop;
use tokio::runtime::Runtime;

/// Whether the run was interrupted.
pub struct Interrupt(Arc<AtomicBool>);

impl Interrupt {
    /// Listens from now on, on a thread of `runtime`.
    pub fn listen(runtime: &Runtime) -> Self {
        let flag = Arc::new(AtomicBool::new(false));
        let told = flag.clone();
        runtime.spawn(async move {
            if tokio::signal::ctrl_c().await.is_ok() {
                told.store(true, Ordering::Relaxed);
            }
        });
        Self(flag)
    }

    /// True from the interruption on.
    pub fn flag(&self) -> &AtomicBool {
        &self.0
    }

    /// Whether to go on.
    pub fn check(&self) -> Result<(), Stop> {
        match self.0.load(Ordering::Relaxed) {
            true => Err(Stop { code: "interrupted".into(), ..Stop::local("interrupted") }),
            false => Ok(()),
        }
    }
}
