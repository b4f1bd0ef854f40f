//! The gateway: a stateless, streaming HTTP server in front of the internal services.
//!
//! A request is admitted and given an ID and a span (`server`), routed and authenticated (`routes`, `auth`),
//! and parsed and validated (`request`). It then receives (`ingest`) or sends (`download`) data within the
//! budgets of `memory`. The gateway asks the filer about files on every request, and caches no access
//! decisions.

mod app;
mod archive;
mod auth;
mod callers;
mod coding;
mod compose;
mod config;
mod download;
mod encryption;
#[cfg(test)]
mod faults;
mod grpc;
mod ingest;
mod limits;
mod memory;
mod meters;
mod oidc;
mod openapi;
mod outbound;
mod passwords;
mod portions;
mod reply;
mod request;
mod resumable;
mod routes;
mod server;
mod tokens;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use memory::aside::AsideRoom;

pub use config::{GatewayConfig, GatewayDeps, ReadyCheck};
pub use encryption::{
    BackupOpener, LocalKeys, LocalKeysError, MasterKeys, VaultConfig, VaultError, VaultKeys,
};
pub use oidc::{Algorithm, OidcConfig, OidcConfigError, ParseAlgorithmError};
pub use openapi::openapi;
pub use outbound::{CaBundle, CaBundleError};

/// Interval of histogram upkeep, which keeps the histograms small when metrics are not scraped.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

/// Why a gateway failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The listener's address could not be determined.
    #[error("the HTTP listener can't be used: {0}")]
    Listener(#[from] std::io::Error),
    /// The spill directory is unusable.
    #[error("{0} can't be used to set bodies aside: {1}")]
    Aside(PathBuf, std::io::Error),
    /// The gateway would serve unencrypted HTTP on a non-loopback address.
    #[error(
        "{0} is reachable from other machines and the gateway speaks no TLS: listen on 127.0.0.1, or allow it with --insecure-no-tls"
    )]
    BeyondLoopback(SocketAddr),
}

/// A running gateway.
pub struct Gateway {
    address: SocketAddr,
    app: Arc<app::App>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
}

impl Gateway {
    /// Serves HTTP on `listener` until `shutdown` is cancelled. The metrics recorder must already be
    /// installed.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: GatewayConfig,
        deps: GatewayDeps,
        listener: TcpListener,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed, so that this code is compiled once with this crate instead of in every program that starts a
        // gateway.
        Box::pin(Self::serve(config, deps, listener, shutdown))
    }

    async fn serve(
        config: GatewayConfig,
        deps: GatewayDeps,
        listener: TcpListener,
        shutdown: CancellationToken,
    ) -> Result<Self, StartError> {
        let address = listener.local_addr()?;
        if !address.ip().is_loopback() {
            if !config.allow_plain_beyond_loopback {
                return Err(StartError::BeyondLoopback(address));
            }
            tracing::warn!(
                %address,
                "HTTP WITHOUT TLS BEYOND LOOPBACK: tokens and files travel in the clear, whoever is on the way reads them"
            );
        }
        let aside = aside_room(&config, &deps).await?;
        let app = app::App::new(config, deps, aside, shutdown.clone());
        let upkeep = upkeep(Arc::clone(&app), shutdown.clone());
        let serving = server::accept::run(Arc::clone(&app), listener, shutdown.clone());
        let task = tokio::spawn(async move {
            tokio::join!(serving, upkeep);
        });
        tracing::info!(%address, "the gateway serves HTTP");
        Ok(Self { address, app, shutdown, task })
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Checks that every role the gateway depends on is ready.
    ///
    /// # Errors
    /// Returns the roles that are not ready, with the reasons.
    pub async fn ready(&self) -> Result<(), String> {
        let reasons = routes::operations::reasons(&self.app).await;
        if reasons.is_empty() {
            return Ok(());
        }
        Err(reasons
            .into_iter()
            .map(|(role, reason)| format!("{role}: {reason}"))
            .collect::<Vec<_>>()
            .join("; "))
    }

    /// Stops accepting connections, and waits up to the grace period for requests in flight.
    pub async fn shutdown(self) {
        self.shutdown.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the gateway's task ended badly");
        }
    }
}

async fn aside_room(config: &GatewayConfig, deps: &GatewayDeps) -> Result<Option<AsideRoom>, StartError> {
    let Some(dir) = config.aside_dir.clone() else { return Ok(None) };
    let (disk, reserve) = (deps.disk.clone(), config.free_space_reserve_bytes);
    let room = tokio::task::spawn_blocking({
        let dir = dir.clone();
        move || AsideRoom::open(disk, dir, reserve)
    });
    let opened = room.await.unwrap_or_else(|broken| Err(std::io::Error::other(broken)));
    opened.map(Some).map_err(|error| StartError::Aside(dir, error))
}

async fn upkeep(app: Arc<app::App>, shutdown: CancellationToken) {
    let fold = async {
        loop {
            tokio::time::sleep(METRICS_UPKEEP).await;
            app.deps.metrics.run_upkeep();
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = fold => {}
        () = app.issuers.keep_fresh() => {}
        () = encryption::keep(&app) => {}
        () = encryption::monitor(&app) => {}
        () = app.secrets.renew_credentials() => {}
    }
}
