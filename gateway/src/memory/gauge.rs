//! Tracks the current and peak size of the gateway's buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Current and peak bytes. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct BufferGauge(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    held: AtomicU64,
    peak: AtomicU64,
    /// Notified whenever bytes are released.
    #[cfg(test)]
    released: tokio::sync::Notify,
}

impl BufferGauge {
    /// Counts `bytes` until the returned guard is dropped.
    pub(crate) fn hold(&self, bytes: usize) -> GaugeGuard {
        self.add(bytes);
        GaugeGuard { gauge: self.clone(), bytes }
    }

    fn add(&self, bytes: usize) {
        let now = self.0.held.fetch_add(bytes as u64, Ordering::Relaxed) + bytes as u64;
        self.0.peak.fetch_max(now, Ordering::Relaxed);
    }

    /// Adds `bytes` without a guard. The caller must `release` them later.
    pub(crate) fn charge(&self, bytes: usize) {
        self.add(bytes);
    }

    /// Subtracts `bytes`.
    pub(crate) fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.0.held.fetch_sub(bytes as u64, Ordering::Relaxed);
            #[cfg(test)]
            self.0.released.notify_waiters();
        }
    }

    /// Bytes currently held.
    pub(crate) fn held(&self) -> u64 {
        self.0.held.load(Ordering::Relaxed)
    }

    /// Peak bytes held since startup.
    pub(crate) fn peak(&self) -> u64 {
        self.0.peak.load(Ordering::Relaxed)
    }

    /// Resolves when nothing is held.
    #[cfg(test)]
    pub(crate) async fn emptied(&self) {
        loop {
            // Register before checking, so that a release in between is not missed.
            let released = self.0.released.notified();
            if self.held() == 0 {
                return;
            }
            released.await;
        }
    }
}

/// A guard that keeps its bytes counted until it is dropped.
#[derive(Debug)]
pub(crate) struct GaugeGuard {
    gauge: BufferGauge,
    bytes: usize,
}

impl GaugeGuard {
    /// Changes the counted size to `bytes`.
    pub(crate) fn resize(&mut self, bytes: usize) {
        if bytes >= self.bytes {
            self.gauge.add(bytes - self.bytes);
        } else {
            self.gauge.release(self.bytes - bytes);
        }
        self.bytes = bytes;
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.gauge.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peak_survives_release() {
        let gauge = BufferGauge::default();
        let mut first = gauge.hold(10);
        let second = gauge.hold(5);
        drop(second);
        first.resize(12);
        first.resize(3);
        assert_eq!((gauge.held(), gauge.peak()), (3, 15));
        drop(first);
        assert_eq!((gauge.held(), gauge.peak()), (0, 15));
    }
}
