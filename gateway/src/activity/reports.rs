//! Tells the filer in the background which keys are in use, and that an untrusted proxy forwards requests.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::activity::REPORT_INTERVAL;
use hay_cluster_client::filer::requests::{ReportForwarding, ReportKeyUses};
use hay_cluster_client::filer::{KEY_USES_PER_REPORT_MAX, KeyUse, NO_CALLER, TokenHash};
use hay_common::error::Failure;
use parking_lot::Mutex;

use crate::limits::CALLER_CACHE_ENTRIES_MAX;

/// What the filer has not confirmed yet.
#[derive(Default)]
pub(crate) struct Reports {
    key_uses: Mutex<BTreeMap<TokenHash, KeyUse>>,
    has_forwarding: AtomicBool,
}

impl Reports {
    pub(crate) fn note_key_use(&self, used: KeyUse) {
        let mut uses = self.key_uses.lock();
        if uses.len() < CALLER_CACHE_ENTRIES_MAX {
            uses.insert(used.token, used);
        }
    }

    pub(crate) fn note_forwarding(&self) {
        // A write for each request would move the cache line between the cores.
        if !self.has_forwarding.load(Ordering::Relaxed) {
            self.has_forwarding.store(true, Ordering::Relaxed);
        }
    }

    /// A use stays queued until it is stored, so it outlasts a change of leader.
    pub(crate) async fn send_key_uses(&self, filer: &FilerClient) -> Result<(), Failure> {
        loop {
            let batch: Vec<KeyUse> =
                self.key_uses.lock().values().take(KEY_USES_PER_REPORT_MAX).cloned().collect();
            if batch.is_empty() {
                return Ok(());
            }
            filer.call(NO_CALLER, ReportKeyUses { uses: batch.clone() }).await?;
            for used in batch {
                self.key_uses.lock().remove(&used.token);
            }
        }
    }

    async fn send_forwarding(&self, filer: &FilerClient) -> Result<(), Failure> {
        if self.has_forwarding.load(Ordering::Relaxed) {
            filer.call(NO_CALLER, ReportForwarding {}).await?;
            self.has_forwarding.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Never returns.
    pub(crate) async fn send_periodically(&self, filer: &FilerClient) {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let (uses, forwarding) = tokio::join!(self.send_key_uses(filer), self.send_forwarding(filer));
            if let Err(failure) = uses.and(forwarding) {
                tracing::debug!(reason = failure.message, "cannot send a report to the filer");
            }
        }
    }
}
