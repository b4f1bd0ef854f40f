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
    pub async fn take(
        listen: SocketAddr,
        advertise: Option<&str>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        Self::bind((listen, "--listen"), |_| advertise.map(str::to_owned), flags).await
    }

    /// Binds a further port of the process, which `flag` sets. It is advertised with the host of `advertise`.
    pub async fn take_further(
        (listen, flag): (SocketAddr, &str),
        advertise: Option<&str>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        let host = advertise.and_then(|address| address.rsplit_once(':')).map(|(host, _)| host);
        Self::bind((listen, flag), |port| host.map(|host| format!("{host}:{port}")), flags).await
    }

    /// `advertise` gets the number of the bound port.
    async fn bind(
        (listen, flag): (SocketAddr, &str),
        advertise: impl FnOnce(u16) -> Option<String>,
        flags: &ProcessFlags,
    ) -> anyhow::Result<Self> {
        if !listen.ip().is_loopback() {
            anyhow::ensure!(
                flags.insecure_no_tls,
                "{listen} is reachable from other machines and there is no TLS yet: listen on 127.0.0.1, or allow it \
                 with --insecure-no-tls on a network that nobody else is on"
            );
            tracing::warn!(address = %listen, "GRPC WITHOUT TLS BEYOND LOOPBACK: who is on the way reads and forges everything");
        }
        let listener = TcpListener::bind(listen)
            .await
            .with_context(|| format!("can't listen on {listen}: choose another address with {flag}"))?;
        let bound = listener.local_addr().context("the listener has no address")?;
        let address = match advertise(bound.port()) {
            Some(address) => {
                Channels::lazy(&address).context("--advertise")?;
                address
            }
            None => {
                anyhow::ensure!(
                    !bound.ip().is_unspecified(),
                    "others can't call {bound}: say with --advertise HOST:PORT how they reach it"
                );
                bound.to_string()
            }
        };
        Ok(Self { listener, address })
    }

    /// Starts serving `services` in a background task.
    pub fn serve(self, services: Router) -> Serving {
        let (stop, cut) = (CancellationToken::new(), CancellationToken::new());
        let incoming = Connection::accepted(self.listener, cut.clone());
        let stopped = stop.clone().cancelled_owned();
        let gone = CancellationToken::new();
        let ending = gone.clone().drop_guard();
        let task = tokio::spawn(async move {
            let _ending = ending;
            if let Err(error) = services.serve_with_incoming_shutdown(incoming, stopped).await {
                tracing::error!(%error, "the gRPC port failed");
            }
        });
        Serving { stop, cut, gone, task }
    }
}

/// Handle to a running gRPC server.
pub struct Serving {
    stop: CancellationToken,
    /// Aborts all connections, including calls in flight.
    cut: CancellationToken,
    /// Cancelled when the server task ends for any reason.
    gone: CancellationToken,
    task: JoinHandle<()>,
}

impl Serving {
    /// Resolves when the server task ends, so that the process can exit instead of appearing healthy without
    /// its port.
    pub fn gone(&self) -> impl Future<Output = &'static str> + use<> {
        let gone = self.gone.clone();
        async move {
            gone.cancelled().await;
            "the gRPC port is no longer served"
        }
    }

    /// Stops accepting calls and waits for those in flight. Long-lived streams are aborted after
    /// [`ROLE_STOP_GRACE`].
    pub async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(ROLE_STOP_GRACE, &mut self.task).await.is_err() {
            self.cut.cancel();
        }
    }
}
