//! Starts and stops a gateway.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::accept::Listeners;
use super::tls::Acceptor;
use crate::activity::traffic::TrafficReporter;
use crate::config::{GatewayConfig, GatewayDeps, S3Config};
use crate::jobs::backup_schedule::ScheduledBackups;
use crate::jobs::encryption::BackgroundEncryption;
use crate::jobs::plaintext_removal::PlaintextRemoval;
use crate::memory::spill::SpillDir;
use crate::{app, jobs, routes, server};

/// Interval at which gauges are sampled and expired cache entries are freed.
pub(crate) const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How long a stopping gateway tries to report the last uses of keys.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a gateway failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The listener's address could not be determined.
    #[error("cannot use the HTTP listener: {0}")]
    Listener(#[from] std::io::Error),
    /// The spill directory is unusable.
    #[error("cannot use {0} as the spill directory: {1}")]
    SpillDir(PathBuf, std::io::Error),
    /// The access log cannot be opened.
    #[error("cannot open the access log {0}: {1}; choose another file with --access-log")]
    AccessLog(PathBuf, std::io::Error),
    /// The TLS library refused its settings.
    #[error("cannot configure TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// A running gateway.
pub struct Gateway {
    address: SocketAddr,
    s3_address: Option<SocketAddr>,
    app: Arc<app::App>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Gateway {
    /// Serves HTTP or HTTPS on `listeners` until `shutdown` is cancelled. The metrics recorder must already be
    /// installed.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: GatewayConfig,
        deps: GatewayDeps,
        listeners: Listeners,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed, so that this code is compiled once with this crate instead of in every program that starts a
        // gateway.
        Box::pin(Self::serve(config, deps, listeners, shutdown))
    }

    async fn serve(
        config: GatewayConfig,
        deps: GatewayDeps,
        listeners: Listeners,
        shutdown: CancellationToken,
    ) -> Result<Self, StartError> {
        let address = listeners.http.local_addr()?;
        let s3_address = listeners.s3.as_ref().map(|listener| listener.local_addr()).transpose()?;
        let tls = Acceptor::of(&config)?;
        let is_https = tls.is_some();
        let is_exposed = |address: &SocketAddr| !is_https && !address.ip().to_canonical().is_loopback();
        for address in std::iter::once(address).chain(s3_address).filter(is_exposed) {
            tracing::warn!(%address, "serving HTTP without TLS on a non-loopback address; requests can be intercepted");
        }
        let spill = spill_dir(&config, &deps).await?;
        let computes_md5 = config.computes_md5 || s3_address.is_some();
        let s3 = S3Config { port: s3_address.map(|address| address.port()), ..config.s3 };
        let config = GatewayConfig { computes_md5, s3, ..config };
        let app = app::App::new(config, deps, spill, shutdown.clone());
        if let Some(path) = &app.config.records.access_log {
            app.records.open_access_log(path).map_err(|error| StartError::AccessLog(path.clone(), error))?;
        }
        let jobs = run_background_jobs(Arc::clone(&app), shutdown.clone());
        let serving = server::accept::run(Arc::clone(&app), listeners, tls, shutdown.clone());
        let task = tokio::spawn(report_traffic_during(
            Arc::clone(&app),
            futures::future::join(serving, jobs).map(drop).boxed(),
        ));
        tracing::info!(%address, https = is_https, "gateway listening");
        Ok(Self { address, s3_address, app, shutdown, task })
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The listening address of the S3 API, if it is enabled.
    pub fn s3_address(&self) -> Option<SocketAddr> {
        self.s3_address
    }

    /// Checks that every role the gateway depends on is ready.
    ///
    /// # Errors
    /// Returns the roles that are not ready, with the reasons.
    pub async fn ready(&self) -> Result<(), String> {
        let reasons = routes::health::not_ready_reasons(&self.app).await;
        if reasons.is_empty() {
            return Ok(());
        }
        Err(reasons
            .into_iter()
            .map(|(role, reason)| format!("{role}: {reason}"))
            .collect::<Vec<_>>()
            .join("; "))
    }

    /// Returns the check behind `/readyz?for=traffic`. Its error is the reason to send this gateway no requests.
    pub fn traffic_check(&self) -> Arc<dyn Fn() -> Result<(), String> + Send + Sync> {
        // The operations port outlives the gateway, and must not keep its files open.
        let app = Arc::downgrade(&self.app);
        Arc::new(move || {
            let app = app.upgrade().filter(|app| !app.is_stopping()).ok_or("the gateway is shutting down")?;
            app.traffic.check()
        })
    }

    /// Stops accepting connections, and waits up to the grace period for requests in flight.
    pub async fn shutdown(self) {
        self.shutdown.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "gateway task failed");
        }
        let report = self.app.admission.reports().send_key_uses(&self.app.deps.filer);
        if !matches!(tokio::time::timeout(LAST_REPORT_TIMEOUT, report).await, Ok(Ok(()))) {
            tracing::debug!("cannot report the last uses of keys");
        }
        self.app.records.flush().await;
    }
}

/// Unlike the background jobs, these reports continue through the grace period, and once more after the last request.
async fn report_traffic_during(app: Arc<app::App>, serving: BoxFuture<'static, ()>) {
    let counters = &app.admission.tallies().traffic;
    let mut reporter = TrafficReporter::new(app.deps.random.u64(), app.deps.clock.clone());
    tokio::select! {
        () = serving => {}
        () = reporter.report_periodically(counters, &app.deps.filer) => {}
    }
    reporter.report_at_stop(counters, &app.deps.filer).await;
}

pub(crate) async fn spill_dir(
    config: &GatewayConfig,
    deps: &GatewayDeps,
) -> Result<Option<SpillDir>, StartError> {
    let Some(dir) = config.spill_dir.clone() else { return Ok(None) };
    let (disk, reserve) = (deps.disk.clone(), config.free_space_reserve_bytes);
    let opening = tokio::task::spawn_blocking({
        let dir = dir.clone();
        move || SpillDir::open(disk, dir, reserve)
    });
    let opened = opening.await.unwrap_or_else(|join_error| Err(std::io::Error::other(join_error)));
    opened.map(Some).map_err(|error| StartError::SpillDir(dir, error))
}

pub(crate) async fn run_background_jobs(app: Arc<app::App>, shutdown: CancellationToken) {
    let upkeep = async {
        loop {
            if let Some(cache) = &app.reads.read_cache {
                cache.free_expired(app.deps.clock.monotonic());
            }
            // For the operations port, which renders the metrics without calling the gateway.
            routes::health::sample_metrics(&app);
            tokio::time::sleep(UPKEEP_INTERVAL).await;
        }
    };
    let certificate_reload = async {
        match app.config.certificate.clone() {
            Some(certificate) => certificate.watch().await,
            None => std::future::pending().await,
        }
    };
    // The jobs stop when this function drops it.
    let (_running, stop) = tokio::sync::watch::channel(false);
    let stop_conversion = stop.clone();
    let conversion = async {
        if !app.secrets.has_master_key() {
            return std::future::pending().await;
        }
        // A store that encrypts nothing is not polled. The sender outlives this future.
        let _ = app.secrets.are_used.subscribe().wait_for(|are_used| *are_used).await;
        let encryption = app.jobs.run(BackgroundEncryption::new(Arc::clone(&app)), stop_conversion.clone());
        let removal = app.jobs.run(PlaintextRemoval::new(Arc::clone(&app)), stop_conversion);
        tokio::join!(encryption, removal);
    };
    let backups = async {
        match app.config.backups {
            Some(schedule) => app.jobs.run(ScheduledBackups::new(Arc::clone(&app), schedule), stop).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = backups => {}
        () = conversion => {}
        () = certificate_reload => {}
        () = upkeep => {}
        () = app.traffic.monitor(&app.deps.filer) => {}
        () = app.admission.refresh_periodically() => {}
        () = app.admission.tallies().report_periodically(&app.deps.filer, app.deps.random.u64()) => {}
        () = app.admission.reports().send_periodically(&app.deps.filer) => {}
        () = app.credentials.issuers.refresh_periodically() => {}
        () = jobs::rewrap::rewrap_periodically(&app) => {}
        () = jobs::key_health::monitor(&app) => {}
        () = jobs::orphans::monitor(&app) => {}
        () = app.secrets.renew_credentials() => {}
    }
}
