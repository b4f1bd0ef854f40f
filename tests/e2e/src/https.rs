//! HTTPS on the gateway's port: transfers, certificate reloads and the errors that users see.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use reqwest::{Certificate, Client, ClientBuilder, Version};
use rustls::crypto::CryptoProvider;
use rustls::{HandshakeKind, NamedGroup};
use tempfile::TempDir;

use crate::harness::{
    ChildGuard, CommandOutput, Metrics, OFFLINE_ENV, Pattern, Server, StartOptions, eventually, hay,
    hay_binary, hay_with_timeout, self_signed, shared_server,
};

const TIMEOUT: Duration = Duration::from_secs(120);

fn path(dir: &Path, name: &str) -> String {
    dir.join(name).to_str().unwrap().to_owned()
}

/// Writes `NAME.crt` and `NAME.key`, valid until `year` begins. Unlike OpenSSL's, the certificate is not marked
/// as a CA, which reqwest would refuse.
fn valid_until(dir: &Path, name: &str, year: i32) -> (rcgen::Certificate, KeyPair) {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.not_after = date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
    fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    (certificate, key)
}

/// `hay server` on `DIR/data`, with the certificate `DIR/tls.crt`.
pub(crate) struct HttpsServer {
    _child: ChildGuard,
    dir: TempDir,
    address: SocketAddr,
}

impl HttpsServer {
    pub(crate) fn start(dir: TempDir) -> Self {
        fs::write(dir.path().join("hay.toml"), "tls_key = \"tls.key\"\nfree_space_reserve = \"0\"\n")
            .unwrap();
        let child = Command::new(hay_binary())
            .args(["server", "--http", "127.0.0.1:0", "--config", "hay.toml", "--tls-cert", "tls.crt"])
            .current_dir(dir.path())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn();
        let mut child = ChildGuard(child.unwrap());
        let mut banner = String::new();
        BufReader::new(child.0.stdout.take().unwrap()).read_line(&mut banner).unwrap();
        let address = banner.trim().strip_prefix("listening on https://");
        let address =
            address.unwrap_or_else(|| panic!("{banner}{:?}", fs::read_to_string(dir.path().join("log"))));
        let server = Self { _child: child, dir, address: address.parse().unwrap() };
        server.hay(&["wait", "--timeout", "120s"]).ok();
        server
    }

    fn path(&self, name: &str) -> String {
        path(self.dir.path(), name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub(crate) fn url(&self, route: &str) -> String {
        format!("https://{}{route}", self.address)
    }

    pub(crate) fn token(&self) -> String {
        let credentials = self.read("data/credentials.toml");
        credentials.split('"').find(|text| text.starts_with("hay_")).unwrap().to_owned()
    }

    /// Runs a command with the credentials file, on a machine without CA certificates.
    fn hay(&self, args: &[&str]) -> CommandOutput {
        let credentials = self.path("data/credentials.toml");
        hay(args, &[&OFFLINE_ENV[..], &[("HAY_CREDENTIALS", credentials.as_str())]].concat())
    }

    fn client(&self, trusted: &str) -> ClientBuilder {
        hay_tls::install_provider();
        Client::builder()
            .no_proxy()
            .tls_certs_only([Certificate::from_pem(self.read(trusted).as_bytes()).unwrap()])
    }

    async fn metrics(&self, client: &Client) -> Metrics {
        let response = client.get(self.url("/metrics")).bearer_auth(self.token()).send().await.unwrap();
        Metrics::parse(&response.text().await.unwrap())
    }
}

/// Asserts that a command fails with `words` and without a retry.
#[track_caller]
fn assert_refused(args: &[&str], words: &[&str]) {
    let output = hay(&[args, &["--token", "t"]].concat(), &OFFLINE_ENV).assert_fails_with(words);
    assert_eq!(output.code, Some(5), "{}", output.stderr);
    assert!(!output.stderr.contains("retrying"), "{}", output.stderr);
}

#[test]
fn https_existing_store_serves_the_cli_with_a_self_signed_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let start = StartOptions { dir: Some(dir.path().join("data")), ..StartOptions::default() };
    assert!(Server::start_with(start.clone()).stop().success());
    self_signed(dir.path(), "tls");
    self_signed(dir.path(), "other");
    let server = HttpsServer::start(dir);
    let mut stalled = TcpStream::connect(server.address).unwrap();
    stalled.write_all(b"\x16\x03\x01\x02\x00").unwrap();

    let (content, large, copy) = (Pattern::new(1, 40 << 20), server.path("large"), server.path("copy"));
    fs::write(&large, content.bytes()).unwrap();
    server.hay(&["put", &large, "/large"]).ok();
    server.hay(&["get", "/large", &copy]).ok();
    assert!(content.matches(&fs::read(&copy).unwrap()));
    server.hay(&["bench", "--count", "20", "--concurrency", "2", "--slice", "20ms"]).ok();
    server.hay(&["bench", "large", "--size", "1MiB", "--streams", "1", "--pairs", "1"]).ok();

    let (url, ca, token) = (server.url(""), server.path("tls.crt"), server.token());
    let listing = hay(&["ls", "/"], &[("HAY_SERVER", &url), ("HAY_TOKEN", &token), ("HAY_CA_FILE", &ca)]);
    assert!(listing.ok().text().contains("large"));
    let saved = server.path("saved.toml");
    assert!(server.hay(&["key", "create", "default", "laptop", "--save", &saved]).ok().stderr.contains(&ca));
    hay(&["stat", "/large", "--credentials", &saved], &OFFLINE_ENV).ok();
    fs::write(&saved, server.read("saved.toml").replace("tls.crt", "gone.crt")).unwrap();
    hay(&["stat", "/large", "--credentials", &saved], &[]).assert_fails_with(&["gone.crt", "not trusted"]);
    let (other, missing) = (server.path("other.crt"), server.path("missing.crt"));
    assert_refused(&["ls", "/", "--server", &url], &["not trusted (self-signed)", "--ca-file"]);
    assert_refused(&["wait", "--server", &url, "--ca-file", &other], &["not trusted", "--ca-file"]);
    assert_refused(&["ls", "/", "--server", &url, "--ca-file", &missing], &["cannot read", &missing]);
    let by_name = url.replace("127.0.0.1", "localhost");
    assert_refused(
        &["ls", "/", "--server", &by_name, "--ca-file", &ca],
        &["for 127.0.0.1, not for localhost"],
    );
    let plain = url.replace("https", "http");
    for command in [&["ls", "/"][..], &["stat", "/large"], &["put", &large, "/again"], &["wait"]] {
        assert_refused(&[command, &["--server", &plain]].concat(), &["use https://"]);
    }

    server.hay(&["stat", "/large", "--server", &format!("{by_name},{plain},{url}")]).ok();
    let all_refused = server.hay(&["ls", "/", "--server", &format!("{plain},{by_name}")]);
    assert_eq!(all_refused.stderr.matches("cannot ").count(), 2, "{}", all_refused.stderr);
    assert!(!server.read("log").contains("can read the private key"));

    stalled.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(stalled.read(&mut [0]).unwrap(), 0, "the server must close a stalled handshake");

    let HttpsServer { _child: child, dir: _dir, .. } = server;
    drop(child);
    let plain = Server::start_with(start);
    hay(&["stat", "/large", "--credentials", plain.credentials().to_str().unwrap()], &[]).ok();
}

#[tokio::test]
async fn https_negotiates_the_protocol_and_reloads_its_certificate() {
    let dir = tempfile::tempdir().unwrap();
    valid_until(dir.path(), "tls", 2200);
    valid_until(dir.path(), "next", 2201);
    valid_until(dir.path(), "expired", 2020);
    fs::copy(dir.path().join("tls.crt"), dir.path().join("first.crt")).unwrap();
    fs::set_permissions(dir.path().join("tls.key"), fs::Permissions::from_mode(0o644)).unwrap();
    let server = HttpsServer::start(dir);
    assert_eq!(server.read("log").matches("can read the private key").count(), 1);
    let (url, token) = (server.url("/api/nfs/files/file"), server.token());
    let http2 = server.client("first.crt").build().unwrap();
    let http1 = server.client("first.crt").http1_only().tls_version_max(reqwest::tls::Version::TLS_1_2);
    for (seed, client, version) in
        [(1, &http2, Version::HTTP_2), (2, &http1.build().unwrap(), Version::HTTP_11)]
    {
        let content = Pattern::new(seed, 9 << 20);
        let stored = client.put(&url).bearer_auth(&token).body(content.bytes()).send().await.unwrap();
        assert_eq!(stored.error_for_status().unwrap().version(), version);
        let fetched = client.get(&url).bearer_auth(&token).send().await.unwrap();
        assert!(content.matches(&fetched.bytes().await.unwrap()));
    }
    let call = http2.post(server.url("/haystore.api.v1.Accounts/ListTenants")).bearer_auth(&token);
    let reply = call.header("content-type", "application/grpc").body(vec![0; 5]).send().await.unwrap();
    assert_eq!(reply.headers()["content-type"], "application/grpc");
    assert!(String::from_utf8_lossy(&reply.bytes().await.unwrap()).contains("default"));

    let install = |name: &str| {
        for kind in ["crt", "key"] {
            fs::rename(server.path(&format!("{name}.{kind}")), server.path(&format!("tls.{kind}"))).unwrap();
        }
    };
    let list_trusting = |name| server.hay(&["ls", "/", "--ca-file", &server.path(name)]);
    let expiry = |metrics: &Metrics| metrics.sum("hay_tls_certificate_expiry_timestamp_seconds");
    let first_expiry = expiry(&server.metrics(&http2).await);
    install("expired");
    let repeated_failures = async {
        while server.metrics(&http2).await.sum("hay_tls_reload_failures_total") < 3.0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, repeated_failures).await.unwrap();
    assert_eq!(server.read("log").matches("tls.crt expired at 2020-01-01").count(), 1);
    list_trusting("first.crt").ok();

    fs::write(server.path("tls.crt"), "corrupt").unwrap();
    let system = [
        ("SSL_CERT_FILE", server.path("first.crt")),
        ("HAY_CREDENTIALS", server.path("data/credentials.toml")),
    ];
    let listing = hay(&["ls", "/"], &system.each_ref().map(|(name, value)| (*name, value.as_str()))).ok();
    assert!(listing.stderr.contains("ignoring ca_file"), "{}", listing.stderr);

    install("next");
    eventually("the new certificate is served", TIMEOUT, || {
        server.read("log").contains("certificate reloaded").then_some(()).ok_or_else(|| server.read("log"))
    });
    server.hay(&["ls", "/"]).ok();
    list_trusting("first.crt").assert_fails_with(&["unknown issuer", "--ca-file"]);
    // This client trusts only the first certificate, so its connection must have stayed open.
    let metrics = server.metrics(&http2).await;
    assert_eq!(expiry(&metrics) - first_expiry, 365.0 * 86_400.0);
    assert!(metrics.by_label("hay_tls_handshake_failures_total", "port")["http"] >= 1.0);
}

#[test]
fn https_handshake_takes_one_round_trip_and_accepts_a_client_that_has_only_p384() {
    let dir = tempfile::tempdir().unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(valid_until(dir.path(), "tls", 2200).0.der().clone()).unwrap();
    let server = HttpsServer::start(dir);
    for (only_p384, expected) in [(false, NamedGroup::X25519), (true, NamedGroup::secp384r1)] {
        let mut provider = CryptoProvider::clone(&hay_tls::provider());
        provider.kx_groups.retain(|group| !only_p384 || group.name() == NamedGroup::secp384r1);
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let mut client = rustls::ClientConnection::new(Arc::new(config), server.address.ip().into()).unwrap();
        client.complete_io(&mut TcpStream::connect(server.address).unwrap()).unwrap();
        assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
        assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), expected);
    }
}

#[test]
fn https_bad_files_stop_the_start_and_are_named() {
    let dir = tempfile::tempdir().unwrap();
    valid_until(dir.path(), "good", 2200);
    valid_until(dir.path(), "old", 2020);
    let at = |name| path(dir.path(), name);
    let (data, cluster_key) = (at("data"), at("cluster.key"));
    let server = ["server", "--dir", &data, "--http", "127.0.0.1:0"];
    let gateway = ["gateway", "--cluster-key", &cluster_key, "--http", "127.0.0.1:0"];
    let unused = crate::harness::free_address().to_string();
    let gateway = [&gateway[..], &["--masters", &unused, "--filers", &unused]].concat();
    hay(&["cluster", "new-key", &cluster_key], &[]).ok();
    for role in [&server[..], &gateway] {
        let start = |flags: &[&str]| hay_with_timeout(TIMEOUT, &[role, flags].concat());
        for (cert, key, expected) in [
            ("old.crt", "old.key", "old.crt expired"),
            ("good.crt", "old.key", "old.key does not match"),
            ("good.crt", "none.key", "none.key: No such file"),
            ("good.key", "good.crt", "good.key contains no certificate"),
        ] {
            start(&["--tls-cert", &at(cert), "--tls-key", &at(key)]).assert_fails_with(&[expected]);
        }
        start(&["--tls-cert", &at("good.crt")]).assert_fails_with(&["needs --tls-key"]);
    }
    assert!(!Path::new(&data).exists());
}

#[test]
fn https_cli_explains_a_plain_port_and_an_expired_certificate() {
    let plain = shared_server();
    assert_refused(&["ls", "/", "--server", &format!("https://{}", plain.address())], &["use http://"]);

    // Haystore does not start with an expired certificate, so a bare TLS server presents it.
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = valid_until(dir.path(), "old", 2020);
    let config = rustls::ServerConfig::builder_with_provider(hay_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth();
    let config = config.with_single_cert(vec![certificate.der().clone()], key.into()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let handshake = std::thread::spawn(move || {
        rustls::ServerConnection::new(Arc::new(config))
            .unwrap()
            .complete_io(&mut listener.accept().unwrap().0)
    });
    let ca = path(dir.path(), "old.crt");
    assert_refused(&["ls", "/", "--server", &url, "--ca-file", &ca], &["expired at 2020-01-01"]);
    handshake.join().unwrap().unwrap_err();
}
