//! The gRPC port of a role.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;

use anyhow::Context;
use hay_rpc::Unavailable;
use hay_rpc::tls::{InternalTls, TlsMode};
use hay_rpc::transport::{self, check_address};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::server::Router;

use super::connection::Connection;
use crate::limits::ROLE_STOP_GRACE;

/// A port that is bound but not yet serving.
pub struct Port {
    listener: TcpListener,
    ip: IpAddr,
    tls: Arc<InternalTls>,
    /// The advertised address.
    pub address: String,
}

impl Port {
    /// Binds `listen`. `advertise` is the address that other processes use, if it differs.
    pub async fn bind(
        listen: SocketAddr,
        advertise: Option<&str>,
        tls: &Arc<InternalTls>,
    ) -> anyhow::Result<Self> {
        Self::bind_with(listen, "--listen", |_| advertise.map(str::to_owned), tls).await
    }

    /// Binds an additional port of the process, which `flag` sets. It is advertised with the host of
    /// `advertise`.
    pub async fn bind_additional(
        listen: SocketAddr,
        flag: &str,
        advertise: Option<&str>,
        tls: &Arc<InternalTls>,
    ) -> anyhow::Result<Self> {
        let host = advertise.and_then(|address| address.rsplit_once(':')).map(|(host, _)| host);
        Self::bind_with(listen, flag, |port| host.map(|host| format!("{host}:{port}")), tls).await
    }

    /// `advertise` maps the bound port number to the advertised address, if that differs from the bound one.
    async fn bind_with(
        listen: SocketAddr,
        flag: &str,
        advertise: impl FnOnce(u16) -> Option<String>,
        tls: &Arc<InternalTls>,
    ) -> anyhow::Result<Self> {
        let ip = listen.ip();
        anyhow::ensure!(
            tls.mode() != TlsMode::Off || tls.permits_plaintext(ip),
            "{listen} is reachable from other machines; remove --internal-tls off, or add --insecure-no-tls if \
             the network is trusted"
        );
        if tls.permits_plaintext(ip) && !ip.to_canonical().is_loopback() {
            tracing::warn!(address = %listen, "gRPC accepts plaintext, which can be read and forged");
        }
        let listener = TcpListener::bind(listen)
            .await
            .with_context(|| format!("cannot listen on {listen}; choose another address with {flag}"))?;
        let bound = listener.local_addr().context("the listener has no address")?;
        let address = match advertise(bound.port()) {
            Some(address) => {
                check_address(&address).context("--advertise")?;
                address
            }
            None => {
                anyhow::ensure!(
                    !bound.ip().is_unspecified(),
                    "other processes cannot connect to {bound}; set --advertise HOST:PORT to a reachable address"
                );
                bound.to_string()
            }
        };
        Ok(Self { listener, ip, tls: tls.clone(), address })
    }

    /// Answers all calls outside `routes` with `unavailable` until the future is dropped, which closes the connections
    /// but leaves the port bound. Resolves only on a failure.
    pub async fn refuse_calls(&self, routes: Routes, unavailable: Unavailable) -> anyhow::Error {
        let duplicate = self.listener.as_fd().try_clone_to_owned();
        let listener = match duplicate.and_then(|socket| TcpListener::from_std(socket.into())) {
            Ok(listener) => listener,
            Err(error) => return anyhow::anyhow!("cannot accept connections on {}: {error}", self.address),
        };
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let (address, tls) = (self.address.clone(), self.tls.clone());
        let incoming = Connection::incoming(listener, self.ip, address, tls, stop.clone(), stop.clone());
        let routes = Routes::from(routes.into_axum_router().fallback_service(unavailable));
        match transport::server().serve_with_incoming_shutdown(routes, incoming, stop.cancelled()).await {
            Ok(()) => anyhow::anyhow!("the gRPC server has stopped"),
            Err(error) => anyhow::anyhow!("the gRPC server failed: {error}"),
        }
    }

    /// Starts serving `services` in a background task.
    pub fn serve(self, services: Router) -> Serving {
        let (stop, abort_token) = (CancellationToken::new(), CancellationToken::new());
        let incoming = Connection::incoming(
            self.listener,
            self.ip,
            self.address,
            self.tls,
            stop.clone(),
            abort_token.clone(),
        );
        let stopped = stop.clone().cancelled_owned();
        let exited = CancellationToken::new();
        let exit_guard = exited.clone().drop_guard();
        let task = tokio::spawn(async move {
            let _exit_guard = exit_guard;
            if let Err(error) = services.serve_with_incoming_shutdown(incoming, stopped).await {
                tracing::error!(%error, "gRPC server failed");
            }
        });
        Serving { stop, abort_token, exited, task }
    }
}

/// Handle to a running gRPC server.
pub struct Serving {
    stop: CancellationToken,
    /// Aborts all connections, including calls in flight.
    abort_token: CancellationToken,
    /// Cancelled when the server task ends for any reason.
    exited: CancellationToken,
    task: JoinHandle<()>,
}

impl Serving {
    /// Resolves when the server task ends, so that the process can exit instead of appearing healthy without
    /// its port.
    pub fn exited(&self) -> impl Future<Output = &'static str> + use<> {
        let exited = self.exited.clone();
        async move {
            exited.cancelled().await;
            "the gRPC server has stopped"
        }
    }

    /// Stops accepting calls and waits for those in flight. Long-lived streams are aborted after
    /// [`ROLE_STOP_GRACE`].
    pub async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(ROLE_STOP_GRACE, &mut self.task).await.is_err() {
            self.abort_token.cancel();
        }
    }
}
