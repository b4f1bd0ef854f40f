//! The state of the off-site copy.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hay_metadata::offsite::Healing;
use hay_offsite::Repository;
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, watch};

use crate::server::config::OffsiteConfig;

/// What only the shipping filer knows about the off-site copy.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    /// Whether this filer is the leader and has a bucket.
    pub is_shipping: bool,
    /// Whether the last step failed.
    pub has_failed: bool,
    pub problem: Option<String>,
    pub newest_point: NewestPoint,
    /// The last request for a point that has been served.
    pub served_request: u64,
}

/// The newest point that can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NewestPoint {
    /// The one that the metadata records.
    #[default]
    Published,
    /// Damage affects the later ones.
    Earlier {
        time_ms: u64,
    },
    None,
}

#[derive(Default)]
pub(crate) struct Requests {
    /// The number of points that have been requested. A point serves the requests that precede its start.
    points: AtomicU64,
    pub(crate) is_audit_requested: AtomicBool,
    pub shipper_wakeup: Notify,
    /// An unfinished healing is a request to the healer.
    pub healing: Mutex<Option<Healing>>,
    pub healer_wakeup: Notify,
}

impl Requests {
    /// Returns the request's number.
    pub(crate) fn request_point(&self) -> u64 {
        let number = self.points.fetch_add(1, Ordering::SeqCst) + 1;
        self.shipper_wakeup.notify_one();
        number
    }

    pub fn points(&self) -> u64 {
        self.points.load(Ordering::SeqCst)
    }

    pub fn take_audit_request(&self) -> bool {
        self.is_audit_requested.swap(false, Ordering::SeqCst)
    }
}

/// The last upload by which this filer has shown that it ships.
pub(crate) struct LastSign {
    pub next_point: u32,
    /// On the monotonic clock.
    pub at: Duration,
}

/// What the jobs share with the request handlers.
#[derive(Default)]
pub(crate) struct OffsiteState {
    pub(crate) config: OffsiteConfig,
    pub(crate) source: OnceCell<Repository>,
    pub(crate) report: watch::Sender<Report>,
    pub(crate) requests: Requests,
    /// Whether this filer is known not to belong to a copy of a running store.
    pub(crate) is_original: AtomicBool,
    /// `None` unless this filer may write to the prefix.
    pub(crate) last_sign: Mutex<Option<LastSign>>,
    pub(crate) fetch_problem: Mutex<Option<String>>,
}

impl OffsiteState {
    pub fn new(config: OffsiteConfig) -> Self {
        Self { config, ..Self::default() }
    }
}
