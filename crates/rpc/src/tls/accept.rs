//! The server side of a connection: tells TLS from plaintext, and checks the peer's certificate.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::read_buffer::BufferedSocket;
use super::roles::callers;
use super::{
    ALPN_ADDRESS_THEN_HTTP2, ALPN_HTTP2, CertifiedRoles, InternalTls, Socket, TlsError, certificate_problem,
};
use crate::dial;
use crate::guard::count_auth_failure;
use crate::limits::{TLS_BULK_BUFFER_BYTES, TLS_HANDSHAKE_TIMEOUT};

/// The first byte of a TLS handshake. HTTP/2 without TLS starts with the letter P.
const HANDSHAKE_RECORD: u8 = 22;

/// A connection that may carry calls.
pub struct Accepted {
    pub socket: Box<dyn Socket>,
    /// The roles in the peer's certificate, or `None` for plaintext. The server must attach this value to each
    /// request as an extension, for the guard.
    pub roles: Option<CertifiedRoles>,
    _plaintext: Option<PlaintextCount>,
}

/// Counts an open plaintext connection until dropped.
struct PlaintextCount(metrics::Gauge);

impl Drop for PlaintextCount {
    fn drop(&mut self) {
        self.0.decrement(1);
    }
}

fn plaintext_gauge() -> metrics::Gauge {
    metrics::gauge!("hay_rpc_plaintext_connections")
}

fn failure_counter() -> metrics::Counter {
    metrics::counter!("hay_tls_handshake_failures_total", "port" => "rpc")
}

enum Failure {
    /// The peer did not prove that it may use the port.
    Unauthenticated(String),
    Other(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        certificate_problem(&error).map_or(Self::Other(error), Self::Unauthenticated)
    }
}

impl InternalTls {
    /// Publishes a port's metrics as zero, so that an operator can tell "none" from "not reported".
    pub fn register_port_metrics() {
        plaintext_gauge().increment(0);
        failure_counter().increment(0);
    }

    /// Runs the handshake on `socket`, which a port on the address `listen` has accepted. `advertised` is the
    /// port's advertised address. Takes at most [`TLS_HANDSHAKE_TIMEOUT`]. A failure is counted and logged, and
    /// closes the socket.
    pub async fn accept(&self, socket: TcpStream, listen: IpAddr, advertised: &str) -> Option<Accepted> {
        let peer = socket.peer_addr().ok()?;
        let negotiated = self.negotiate(socket, listen, advertised);
        let reason = match tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, negotiated).await {
            Ok(Ok(accepted)) => return accepted,
            Ok(Err(Failure::Unauthenticated(reason))) => {
                count_auth_failure();
                reason
            }
            Ok(Err(Failure::Other(error))) => error.to_string(),
            Err(_) => "the handshake timed out".to_owned(),
        };
        failure_counter().increment(1);
        if self.accept_log.allows(self.time.0.monotonic()) {
            tracing::warn!(%peer, reason, "gRPC connection refused");
        }
        None
    }

    /// Returns `None` if the peer closes the connection without sending anything, as a port probe does.
    async fn negotiate(
        &self,
        socket: TcpStream,
        listen: IpAddr,
        advertised: &str,
    ) -> Result<Option<Accepted>, Failure> {
        let mut first = [0];
        if !matches!(socket.peek(&mut first).await, Ok(1)) {
            return Ok(None);
        }
        dial::configure(&socket)?;
        if first != [HANDSHAKE_RECORD] {
            if !self.permits_plaintext(listen) {
                let reason = "the peer does not use TLS; remove its --internal-tls off";
                return Err(Failure::Unauthenticated(reason.to_owned()));
            }
            let gauge = plaintext_gauge();
            gauge.increment(1);
            let count = Some(PlaintextCount(gauge));
            return Ok(Some(Accepted { socket: Box::new(socket), roles: None, _plaintext: count }));
        }
        let acceptor = TlsAcceptor::from(Arc::new(self.server_config().map_err(io::Error::other)?));
        let mut stream = acceptor.accept(BufferedSocket::new(socket)).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_BULK_BUFFER_BYTES));
        let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let roles = leaf.map(CertifiedRoles::of);
        if !roles.is_some_and(|roles| callers(self.role).iter().any(|role| roles.contains(*role))) {
            let reason = format!("the peer's certificate names no role that may call a {}", self.role);
            return Err(Failure::Unauthenticated(reason));
        }
        if stream.get_ref().1.alpn_protocol() == Some(ALPN_ADDRESS_THEN_HTTP2) {
            let length = u16::try_from(advertised.len()).map_err(io::Error::other)?;
            stream.write_all(&[&length.to_be_bytes(), advertised.as_bytes()].concat()).await?;
            stream.flush().await?;
        }
        Ok(Some(Accepted { socket: Box::new(stream), roles, _plaintext: None }))
    }

    fn server_config(&self) -> Result<ServerConfig, TlsError> {
        let (certificate, roots) = self.material()?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, self.provider.clone()).build()?;
        let mut config = ServerConfig::builder_with_details(self.provider.clone(), self.time.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(certificate);
        config.alpn_protocols = vec![ALPN_ADDRESS_THEN_HTTP2.to_vec(), ALPN_HTTP2.to_vec()];
        // Connections are long-lived, and a resumed session would skip the certificate checks.
        config.send_tls13_tickets = 0;
        Ok(config)
    }
}
