//! Counts the bytes of a transfer, and reports them to a listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Receives the progress of a transfer, for example to draw a bar.
pub trait ProgressListener: Send + Sync {
    /// The total has grown.
    fn expected(&self, _bytes: u64) {}
    /// More bytes are at their destination.
    fn advanced(&self, _bytes: u64) {}
    /// The latest advance needed no transfer, and says nothing about the rate.
    fn skipped(&self) {}
    /// Bytes must be transferred again.
    fn rewound(&self, _bytes: u64) {}
}

struct Silent;

impl ProgressListener for Silent {}

/// The byte counts of a transfer. Cheap to clone.
#[derive(Clone)]
pub struct Progress {
    listener: Arc<dyn ProgressListener>,
    transferred: Arc<AtomicU64>,
    /// The part of `transferred` that was skipped.
    skipped: Arc<AtomicU64>,
    /// The part of `transferred` that compression saved.
    saved: Arc<AtomicU64>,
    /// Shared with all children.
    confirmed: Arc<Confirmed>,
}

/// The counts of the successful attempts.
#[derive(Default)]
struct Confirmed {
    skipped: AtomicU64,
    saved: AtomicU64,
}

impl Progress {
    pub fn new(listener: Arc<dyn ProgressListener>) -> Self {
        Self {
            listener,
            transferred: Arc::default(),
            skipped: Arc::default(),
            saved: Arc::default(),
            confirmed: Arc::default(),
        }
    }

    /// Creates counts that have no listener.
    pub fn hidden() -> Self {
        Self::new(Arc::new(Silent))
    }

    /// Adds `bytes` to the total.
    pub fn expect(&self, bytes: u64) {
        self.listener.expected(bytes);
    }

    /// Records transferred bytes.
    pub fn advance(&self, bytes: u64) {
        self.transferred.fetch_add(bytes, Ordering::Relaxed);
        self.listener.advanced(bytes);
    }

    /// Records bytes that were already at the destination, without distorting the rate estimate.
    pub fn skip(&self, bytes: u64) {
        if bytes > 0 {
            self.advance(bytes);
            self.skipped.fetch_add(bytes, Ordering::Relaxed);
            self.listener.skipped();
        }
    }

    /// Records that transferred bytes took `saved_bytes` fewer on the network.
    pub fn note_compression(&self, saved_bytes: u64) {
        self.saved.fetch_add(saved_bytes, Ordering::Relaxed);
    }

    /// Returns a handle to the same listener with its own byte count, for one attempt at one file.
    pub fn child(&self) -> Self {
        Self { confirmed: Arc::clone(&self.confirmed), ..Self::new(Arc::clone(&self.listener)) }
    }

    /// Subtracts this handle's bytes from the total progress, because they must be transferred again.
    pub fn rewind(&self) {
        self.skipped.store(0, Ordering::Relaxed);
        self.saved.store(0, Ordering::Relaxed);
        self.listener.rewound(self.transferred.swap(0, Ordering::Relaxed));
    }

    /// Ends a successful attempt, whose skipped bytes now count as reused.
    pub fn confirm(&self) {
        self.confirmed.skipped.fetch_add(self.skipped.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        self.confirmed.saved.fetch_add(self.saved.swap(0, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The bytes that all successful attempts found at their destinations.
    pub fn reused(&self) -> u64 {
        self.confirmed.skipped.load(Ordering::Relaxed)
    }

    /// The bytes that compression saved in all successful attempts.
    pub fn saved_by_compression(&self) -> u64 {
        self.confirmed.saved.load(Ordering::Relaxed)
    }
}
