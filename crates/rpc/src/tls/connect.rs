//! The client side of a connection: the handshake, and the fallback to plaintext.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use hay_common::error::ErrorCode;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, InvalidMessage};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::read_buffer::BufferedSocket;
use super::{
    ALPN_ADDRESS_THEN_HTTP2, ALPN_HTTP2, InternalTls, Socket, TlsError, TlsMode, certificate_problem,
    dns_name,
};
use crate::limits::TLS_BULK_BUFFER_BYTES;
use crate::{CODE_KEY, Role, dial};

/// One end of a connection rejected the other's certificate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

/// Returns the status for `error` if it is a rejected certificate. Callers treat it like a rejected credential.
pub(crate) fn refusal(error: &io::Error) -> Option<Status> {
    let Refused(text) = error.get_ref()?.downcast_ref()?;
    let mut status = Status::unavailable(text);
    status.metadata_mut().insert(CODE_KEY, MetadataValue::from_static(ErrorCode::CredentialRefused.as_str()));
    Some(status)
}

/// Whether dialling `address` led to another process of the role `server`, as an outdated DNS record can.
///
/// Volume servers are always dialled at their advertised address. An operator may list a master or filer under
/// an alias, so there the answer must come from another listed member.
fn is_wrong_process(address: &str, server: Role, advertised: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
        && !address.eq_ignore_ascii_case(advertised)
        && (server == Role::VolumeServer || dial::is_member(advertised))
}

impl InternalTls {
    /// Connects to `address`, where a process with the role `server` must answer. The caller limits the time.
    pub async fn connect(&self, address: &str, server: Role) -> io::Result<Box<dyn Socket>> {
        let socket = dial::connect(address).await?;
        if self.mode == TlsMode::Off {
            return self.plaintext(socket, address);
        }
        let peer = socket.peer_addr()?;
        let error = match self.handshake(socket, server).await {
            Ok((_, Some(advertised))) if is_wrong_process(address, server, &advertised) => {
                dial::forget(address, peer);
                return Err(self.logged(io::Error::other(format!(
                    "{address} leads to the {server} {advertised} ({}); if this lasts, check DNS and --advertise",
                    peer.ip()
                ))));
            }
            Ok((socket, _)) => return Ok(socket),
            Err(error) => error,
        };
        let error = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            // A server without TLS starts with an HTTP/2 frame, which is not a TLS record. A closed or silent
            // connection proves nothing, so it never leads to plaintext.
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                if self.permits_plaintext(peer.ip()) {
                    if self.connect_log.allows(self.time.0.monotonic()) {
                        tracing::warn!(address, "peer does not support TLS; connecting without it");
                    }
                    return self.plaintext(dial::connect(address).await?, address);
                }
                io::Error::other(format!(
                    "the {server} at {address} does not support TLS; upgrade it, or run this process with \
                     --internal-tls auto and --insecure-no-tls until then"
                ))
            }
            Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
                dial::forget(address, peer);
                io::Error::other(format!("the process at {address} is not a {server}; check the address"))
            }
            _ => match certificate_problem(&error) {
                Some(problem) => {
                    io::Error::other(Refused(format!("TLS with the {server} at {address} failed: {problem}")))
                }
                None => {
                    let text = format!("TLS with the {server} at {address} failed: {error}");
                    return Err(io::Error::new(error.kind(), text));
                }
            },
        };
        Err(self.logged(error))
    }

    fn logged(&self, error: io::Error) -> io::Error {
        if self.connect_log.allows(self.time.0.monotonic()) {
            tracing::warn!(%error, "cannot connect to peer");
        }
        error
    }

    fn plaintext(&self, socket: TcpStream, address: &str) -> io::Result<Box<dyn Socket>> {
        if self.permits_plaintext(socket.peer_addr()?.ip()) {
            return Ok(Box::new(socket));
        }
        Err(io::Error::other(format!(
            "{address} is not a loopback address; use --internal-tls auto, or allow plaintext with \
             --insecure-no-tls"
        )))
    }

    /// Returns the connection and the server's advertised address, if it sent one.
    async fn handshake(
        &self,
        socket: TcpStream,
        server: Role,
    ) -> io::Result<(Box<dyn Socket>, Option<String>)> {
        let connector = TlsConnector::from(Arc::new(self.client_config().map_err(io::Error::other)?));
        let name = ServerName::try_from(dns_name(server)).map_err(io::Error::other)?;
        let mut stream = connector.connect(name, BufferedSocket::new(socket)).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_BULK_BUFFER_BYTES));
        let mut advertised = None;
        if stream.get_ref().1.alpn_protocol() == Some(ALPN_ADDRESS_THEN_HTTP2) {
            let mut text = vec![0; usize::from(stream.read_u16().await?)];
            stream.read_exact(&mut text).await?;
            advertised = Some(String::from_utf8(text).map_err(io::Error::other)?);
        }
        // In TLS 1.3 the client finishes before the server has checked its certificate. Wait for the server's
        // HTTP/2 settings, so that a rejection fails the connection attempt and not a call of unknown outcome.
        if stream.fill_buf().await?.is_empty() {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the peer closed the connection"));
        }
        Ok((Box::new(stream), advertised))
    }

    fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let (certificate, roots) = self.material()?;
        let mut config = ClientConfig::builder_with_details(self.provider.clone(), self.time.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(roots)
            .with_client_cert_resolver(certificate);
        config.alpn_protocols = vec![ALPN_ADDRESS_THEN_HTTP2.to_vec(), ALPN_HTTP2.to_vec()];
        Ok(config)
    }
}
