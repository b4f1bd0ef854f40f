//! The state of the audit of losses.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::{Notify, watch};

use crate::server::volumes::clients::ReadReplicas;

/// Connects the audit job with the requests that wait for it.
#[derive(Default)]
pub(crate) struct LossAudit {
    pub(crate) wakeup: Notify,
    /// When the latest complete audit of this leader began, on the monotonic clock.
    pub(crate) latest: watch::Sender<Option<Duration>>,
    /// The client of the volume servers, if this filer keeps the record.
    pub(crate) replicas: std::sync::OnceLock<Arc<dyn ReadReplicas>>,
    /// When the filer started, and when its first write arrived, on the monotonic clock.
    pub(crate) started_at: std::sync::OnceLock<Duration>,
    pub(crate) first_write_at: std::sync::OnceLock<Duration>,
    /// Writes no longer wait for the masters' list of faults.
    pub(crate) admits_writes: AtomicBool,
    /// Held by the one write that asks for that list.
    pub(crate) asking: tokio::sync::Mutex<()>,
}
