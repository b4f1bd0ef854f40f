//! Tests of an HTTPS port with clients that do not finish their handshake.

use std::time::Duration;

use hay_common::clock::SystemClock;
use hay_tls::{CertificateFiles, ReloadingCertificate};
use tokio::io::AsyncWriteExt;

use super::sockets::{TestServer, read_until_closed, server};
use crate::config::GatewayConfig;

/// The start of a handshake record that announces 512 bytes.
const PARTIAL_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01";

async fn https_server(config: GatewayConfig) -> TestServer {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), generated.cert.pem() + &generated.signing_key.serialize_pem()).unwrap();
    let files = CertificateFiles { cert: file.path().to_owned(), key: file.path().to_owned() };
    let certificate = ReloadingCertificate::load(files, "gateway", SystemClock::shared()).unwrap();
    server(GatewayConfig { certificate: Some(certificate), ..config }).await
}

#[tokio::test]
async fn stalled_handshakes_time_out() {
    let header_timeout = Duration::from_millis(100);
    let server = https_server(GatewayConfig { header_timeout, ..GatewayConfig::default() }).await;
    for sent in [b"", PARTIAL_HELLO] {
        assert_eq!(read_until_closed(&mut server.open(sent).await).await, "");
    }
}

#[tokio::test]
async fn plain_http_upload_gets_its_refusal() {
    let server = https_server(GatewayConfig::default()).await;
    let mut stream = server.open(b"PUT /a HTTP/1.1\r\nHost: x\r\nContent-Length: 500000\r\n\r\n").await;
    stream.write_all(&vec![0; 500_000]).await.unwrap();
    let response = read_until_closed(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("use https://"), "{response}");
}

#[tokio::test]
async fn stalled_handshake_does_not_keep_the_last_permit() {
    let server = https_server(GatewayConfig { connections_max: 1, ..GatewayConfig::default() }).await;
    let mut stalled = server.open(PARTIAL_HELLO).await;
    let response = read_until_closed(&mut server.open(b"GET / HTTP/1.0\r\n\r\n").await).await;
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    assert_eq!(read_until_closed(&mut stalled).await, "");
}
