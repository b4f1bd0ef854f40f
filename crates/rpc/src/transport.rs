//! Client and server settings for connections between processes.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use hay_common::limits::RPC_BULK_TIMEOUT;
use hyper_util::rt::TokioIo;
use tonic::codegen::Service;
use tonic::codegen::http::Uri;
use tonic::codegen::http::uri::Authority;
use tonic::transport::{Channel, Endpoint, Server};

use super::tls::{InternalTls, Socket};
use super::{Role, UnaryChannel, dial};
use crate::limits::{
    RPC_CALLS_MAX, RPC_CONNECT_TIMEOUT, RPC_CONNECTION_WINDOW_BYTES, RPC_FRAME_BYTES, RPC_KEEPALIVE,
    RPC_STREAM_WINDOW_BYTES,
};

/// The connections to one peer. Streams have their own, so that they cannot block small calls. A volume server's
/// client opens two more like `small`, for reads (see `reads`).
#[derive(Debug, Clone)]
pub struct Channels {
    /// For unary calls.
    pub small: UnaryChannel,
    /// For streams.
    pub bulk: Channel,
}

/// An address that is not of the form `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
#[error("{address:?} is not an address of the form HOST:PORT")]
pub struct AddressError {
    address: String,
}

impl Channels {
    /// Creates connections to `address` (`HOST:PORT`) without TLS. Servers use
    /// [`Credentials::channels`](super::Credentials::channels) instead.
    pub fn lazy(address: &str) -> Result<Self, AddressError> {
        Self::with_tls(address, None)
    }

    /// Creates connections that open on first use and reconnect after a failure. `tls` includes the role that
    /// the server must have.
    pub(crate) fn with_tls(
        address: &str,
        tls: Option<(Arc<InternalTls>, Role)>,
    ) -> Result<Self, AddressError> {
        let connector = Connector { address: address.to_owned(), tls };
        let bulk = endpoint(address)?.connect_with_connector_lazy(connector.clone());
        Ok(Self { small: UnaryChannel::dialling(address, move |_| connector.clone().connect())?, bulk })
    }
}

/// Opens the sockets of both channels to one peer.
#[derive(Clone)]
struct Connector {
    address: String,
    tls: Option<(Arc<InternalTls>, Role)>,
}

impl Connector {
    async fn connect(self) -> io::Result<Box<dyn Socket>> {
        match self.tls {
            Some((tls, server)) => tls.connect(&self.address, server).await,
            None => Ok(Box::new(dial::connect(&self.address).await?)),
        }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Socket>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        self.clone().connect().map_ok(TokioIo::new).boxed()
    }
}

/// Checks that `address` has the form `HOST:PORT`.
pub fn check_address(address: &str) -> Result<(), AddressError> {
    authority(address).map(drop)
}

/// Parses exactly `HOST:PORT`. Other URL forms are rejected because they would silently reach the wrong
/// endpoint; a missing port, for example, would mean port 80.
pub(crate) fn authority(address: &str) -> Result<Authority, AddressError> {
    let authority = address.parse::<Authority>().ok();
    let is_host_and_port =
        |a: &Authority| a.port_u16().is_some() && !a.host().is_empty() && !address.contains('@');
    authority.filter(is_host_and_port).ok_or_else(|| AddressError { address: address.to_owned() })
}

/// Returns an endpoint for `address` (`HOST:PORT`) with the cluster's stream settings. Public for callers
/// that use a transport other than TCP.
pub fn endpoint(address: &str) -> Result<Endpoint, AddressError> {
    let bad = |_| AddressError { address: address.to_owned() };
    let endpoint = Endpoint::from_shared(format!("http://{}", authority(address)?)).map_err(bad)?;
    Ok(endpoint
        .connect_timeout(RPC_CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(RPC_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(RPC_CONNECTION_WINDOW_BYTES)
        .max_frame_size(RPC_FRAME_BYTES)
        .http2_keep_alive_interval(RPC_KEEPALIVE)
        .keep_alive_timeout(RPC_KEEPALIVE)
        .keep_alive_while_idle(true))
}

/// Returns a server builder with the cluster's settings and no services.
pub fn server() -> Server {
    // Limit a connection to as many streams as the guard would admit. Further calls wait in HTTP/2.
    let streams_max = u32::try_from(RPC_CALLS_MAX).unwrap_or(u32::MAX);
    Server::builder()
        .tcp_nodelay(true)
        .max_concurrent_streams(streams_max)
        .initial_stream_window_size(RPC_STREAM_WINDOW_BYTES)
        .initial_connection_window_size(RPC_CONNECTION_WINDOW_BYTES)
        .max_frame_size(RPC_FRAME_BYTES)
        .http2_keepalive_interval(Some(RPC_KEEPALIVE))
        .http2_keepalive_timeout(Some(RPC_KEEPALIVE))
}

/// The keepalive must detect a dead peer long before a bulk stream's deadline.
const _: () = assert!(RPC_KEEPALIVE.as_secs() * 4 < RPC_BULK_TIMEOUT.as_secs());
