//! The TLS handshake of an HTTPS connection.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hay_tls::HTTPS_REQUIRED_HEADER;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::stall::MonitoredStream;
use crate::config::GatewayConfig;
use crate::limits::{PLAIN_HTTP_DRAIN_BYTES_MAX, PLAIN_HTTP_DRAIN_TIMEOUT, TLS_HANDSHAKE_TIMEOUT};

/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE_RECORD: u8 = 0x16;
const PLAIN_HTTP_MESSAGE: &str = "This port serves only HTTPS; use https:// in the URL.\n";

/// The monitor lies below TLS, so that it sees handshake bytes and every blocked write.
type Socket = MonitoredStream<TcpStream>;

/// Performs the server's side of handshakes.
#[derive(Clone)]
pub(crate) struct Acceptor {
    without_p384: Arc<ServerConfig>,
    /// For a client that has no other key exchange in common with the server.
    with_p384: Arc<ServerConfig>,
    timeout: Duration,
    failures: metrics::Counter,
}

impl Acceptor {
    /// Returns `None` if the gateway has no certificate.
    pub(crate) fn of(config: &GatewayConfig) -> Result<Option<Self>, rustls::Error> {
        config
            .certificate
            .clone()
            .map(|certificate| Self::new(certificate, config.header_timeout))
            .transpose()
    }

    /// Offers TLS 1.3 and 1.2, with HTTP/2 and HTTP/1.1.
    pub(crate) fn new(
        certificate: Arc<dyn ResolvesServerCert>,
        header_timeout: Duration,
    ) -> Result<Self, rustls::Error> {
        let config = |provider| -> Result<Arc<ServerConfig>, rustls::Error> {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(Arc::clone(&certificate));
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
            Ok(Arc::new(config))
        };
        let failures = metrics::counter!("hay_tls_handshake_failures_total", "port" => "http");
        Ok(Self {
            without_p384: config(Arc::new(hay_tls::provider_without_p384()))?,
            with_p384: config(hay_tls::provider())?,
            timeout: TLS_HANDSHAKE_TIMEOUT.min(header_timeout),
            failures,
        })
    }

    /// Returns `None` if the handshake fails or times out.
    pub(crate) async fn accept(&self, socket: Socket) -> Option<Box<TlsStream<Socket>>> {
        let peer = socket.get_ref().peer_addr().map(|peer| peer.to_string()).unwrap_or_default();
        let result = tokio::time::timeout(self.timeout, self.handshake(socket)).await;
        result.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
            self.failures.increment(1);
            tracing::debug!(%peer, %error, "TLS handshake failed");
            None
        })
    }

    async fn handshake(&self, socket: Socket) -> io::Result<Option<Box<TlsStream<Socket>>>> {
        let mut first = [0];
        // A TCP health check closes or resets the connection without sending anything. That is no failure.
        if socket.get_ref().peek(&mut first).await.unwrap_or(0) == 0 {
            return Ok(None);
        }
        if first != [HANDSHAKE_RECORD] {
            refuse_plain_http(socket.into_inner()).await?;
            return Err(io::Error::other("the client sent plain HTTP"));
        }
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
        let config = self.config_for(&start.client_hello());
        Ok(Some(Box::new(start.into_stream(config).await?)))
    }

    fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        let faster = &self.without_p384.crypto_provider().kx_groups;
        let has_faster = faster.iter().any(|group| offered.contains(&group.name()));
        Arc::clone(if has_faster { &self.without_p384 } else { &self.with_p384 })
    }
}

async fn refuse_plain_http(mut stream: TcpStream) -> io::Result<()> {
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\n\
         {HTTPS_REQUIRED_HEADER}: true\r\nconnection: close\r\n\r\n{PLAIN_HTTP_MESSAGE}",
        PLAIN_HTTP_MESSAGE.len()
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread data would reset the connection, and the client could lose the response.
    let (mut request, mut sink) = (stream.take(PLAIN_HTTP_DRAIN_BYTES_MAX), tokio::io::sink());
    let _ = tokio::time::timeout(PLAIN_HTTP_DRAIN_TIMEOUT, tokio::io::copy(&mut request, &mut sink)).await;
    Ok(())
}
