//! Keeps secrets off plain HTTP. A signature reveals none, so other S3 requests need no TLS.

use hay_cluster_client::filer::Connection;
use hay_cluster_client::filer::s3::S3Code;
use hay_common::error::Failure;

use crate::admission::current_sender;
use crate::config::GatewayConfig;

/// Refuses a request or response with `secret`, unless the connection is private or the operator allows it.
pub(super) fn check(config: &GatewayConfig, connection: Connection, secret: &str) -> Result<(), Failure> {
    // If the client is unknown, this is the proxy. The HTTP API also accepts a proxy on loopback.
    let sender = current_sender().unwrap_or(connection.peer);
    if connection.is_tls || sender.to_canonical().is_loopback() || config.allow_plain_http {
        return Ok(());
    }
    S3Code::InvalidRequest.fail(format_args!(
        "{secret} must be sent over HTTPS; start the server with --tls-cert, or behind a proxy with --allow-plain-http"
    ))
}
