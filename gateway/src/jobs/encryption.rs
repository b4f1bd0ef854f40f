//! Encrypts the files that a move, a restore or an import has brought under a policy (docs/design/tenants.md).
//!
//! The job passes over the filer's queue again and again. Each item gets one page of its scan in a pass, so neither a
//! huge directory nor an unreadable file holds up the others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::conversion::{ConversionCursor, ConversionStep, Pending};
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_jobs::{Job, Next, Progress};

use crate::app::App;
use crate::limits::{CONVERSION_POLL_INTERVAL, CONVERSION_RETRY_DELAY};
use crate::operations::conversion::{Authority, encrypt_chunks};

pub(crate) struct BackgroundEncryption {
    app: Arc<App>,
    gateway: u64,
    /// The last item of the current pass so far.
    after: Option<Pending>,
    /// The unfinished scans that this pass has yet to reach. After a restart, a scan begins again and skips what is
    /// encrypted.
    earlier: HashMap<(TenantId, Vec<u8>), Scan>,
    pass: Pass,
}

#[derive(Default)]
struct Pass {
    scans: HashMap<(TenantId, Vec<u8>), Scan>,
    has_advanced: bool,
}

/// The progress on one item.
#[derive(Default)]
struct Scan {
    /// The arrival that the scan covers.
    change: u64,
    from: Option<ConversionCursor>,
    failure: Option<Failure>,
    /// On the monotonic clock.
    retry_at: Duration,
}

impl Job for BackgroundEncryption {
    const NAME: &'static str = "encryption";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        let app = Arc::clone(&self.app);
        let started = app.deps.clock.monotonic();
        let batch = app.deps.filer.pending_encryption(self.gateway, self.after.clone()).await?;
        if batch.is_empty() {
            return self.end_pass();
        }
        let elapsed = || app.deps.clock.monotonic().saturating_sub(started);
        for pending in batch {
            progress.set_detail(format!("encrypting files of tenant {}", pending.tenant));
            self.advance(&pending).await;
            self.after = Some(pending);
            // The next run renews the lease.
            if elapsed() > CONVERSION_POLL_INTERVAL {
                break;
            }
        }
        Ok(Next::Throttle(elapsed().min(CONVERSION_POLL_INTERVAL)))
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        CONVERSION_POLL_INTERVAL.saturating_mul(failures).min(CONVERSION_RETRY_DELAY)
    }
}

impl BackgroundEncryption {
    pub(crate) fn new(app: Arc<App>) -> Self {
        let gateway = app.deps.random.u64();
        Self { app, gateway, after: None, earlier: HashMap::new(), pass: Pass::default() }
    }

    fn end_pass(&mut self) -> Result<Next, Failure> {
        let Pass { scans, has_advanced } = std::mem::take(&mut self.pass);
        self.after = None;
        self.earlier = scans;
        if has_advanced {
            return Ok(Next::Continue);
        }
        match self.earlier.values().find_map(|scan| scan.failure.clone()) {
            Some(failure) => Err(failure),
            None => Ok(Next::Idle(CONVERSION_POLL_INTERVAL)),
        }
    }

    async fn advance(&mut self, pending: &Pending) {
        let key = (pending.tenant, pending.name.clone());
        let mut scan = self.earlier.remove(&key).unwrap_or_default();
        let now = self.app.deps.clock.monotonic();
        if now >= scan.retry_at {
            match encrypt_page(&self.app, pending, &mut scan).await {
                Ok(()) => self.pass.has_advanced = true,
                Err(failure) => {
                    scan.failure = Some(failure);
                    scan.retry_at = now + CONVERSION_RETRY_DELAY;
                }
            }
        }
        if scan.from.is_some() || scan.failure.is_some() {
            self.pass.scans.insert(key, scan);
        }
    }
}

/// Encrypts the next page. After the last one, ends the item, or fails if a page has failed.
async fn encrypt_page(app: &App, pending: &Pending, scan: &mut Scan) -> Result<(), Failure> {
    if scan.from.is_none() {
        *scan = Scan { change: pending.change, ..Scan::default() };
    }
    let filer = &app.deps.filer;
    let page = filer.scan_pending(pending.clone(), scan.from.clone()).await?;
    let unreadable = encrypt_chunks(app, Authority::Background(pending.tenant), page.chunks).await?;
    if let Some(first) = unreadable.into_iter().next() {
        let message = format!(
            "cannot encrypt content {} of tenant {}: {}; see `hay lost`",
            first.chunk.located.chunk.hash, pending.tenant, first.cause.message
        );
        scan.failure = Some(Failure::new(first.cause.code, message));
    }
    scan.from = page.next;
    if scan.from.is_some() {
        return Ok(());
    }
    if let Some(failure) = scan.failure.take() {
        return Err(failure);
    }
    let done = Pending { change: scan.change, ..pending.clone() };
    filer.commit_conversion(ConversionStep::Encrypted(done)).await.map(drop)
}
