//! The gRPC port of a role.

use std::net::SocketAddr;

use anyhow::Context;
use hay_proto::rpc::transport::Channels;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Router;

use super::connection::Connection;
use super::flags::ProcessFlags;
use crate::limits::ROLE_STOP_GRACE;

/// A port that is bound but not yet serving.
pub struct Port {
    listener: TcpListener,
    /// The advertised address.
    pub address: String,
}

impl Port {
    /// Binds `listen`. `advertise` is the address that other processes use, if it differs.
    pub async fn bind(
        listen: SocketAddr,
        advertise: Option<&str>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        Self::bind_with((listen, "--listen"), |_| advertise.map(str::to_owned), flags).await
    }

    /// Binds an additional port of the process, which `flag` sets. It is advertised with the host of
    /// `advertise`.
    pub async fn bind_additional(
        (listen, flag): (SocketAddr, &str),
        advertise: Option<&str>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        let host = advertise.and_then(|address| address.rsplit_once(':')).map(|(host, _)| host);
        Self::bind_with((listen, flag), |port| host.map(|host| format!("{host}:{port}")), flags).await
    }

    /// `advertise` maps the bound port number to the advertised address, if that differs from the bound one.
    async fn bind_with(
        (listen, flag): (SocketAddr, &str),
        advertise: impl FnOnce(u16) -> Option<String>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        if !listen.ip().is_loopback() {
            anyhow::ensure!(
                flags.insecure_no_tls,
                "{listen} is reachable from other machines, and TLS is not supported yet; listen on 127.0.0.1, or \
                 add --insecure-no-tls if the network is trusted"
            );
            tracing::warn!(address = %listen, "gRPC is exposed without TLS; traffic can be read and forged");
        }
        let listener = TcpListener::bind(listen)
            .await
            .with_context(|| format!("cannot listen on {listen}; choose another address with {flag}"))?;
        let bound = listener.local_addr().context("the listener has no address")?;
        let address = match advertise(bound.port()) {
            Some(address) => {
                Channels::lazy(&address).context("--advertise")?;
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
        Ok(Self { listener, address })
    }

    /// Starts serving `services` in a background task.
    pub fn serve(self, services: Router) -> Serving {
        let (stop, abort_token) = (CancellationToken::new(), CancellationToken::new());
        let incoming = Connection::incoming(self.listener, abort_token.clone());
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
