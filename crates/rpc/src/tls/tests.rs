//! Handshakes between two ends on loopback, each with its own clock and settings.

use std::io;
use std::path::Path;

use hay_common::clock::ManualClock;
use hay_common::error::ErrorCode;
use hay_common::ids::ClusterId;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;
use crate::limits::{CLOCK_SKEW_MAX, TLS_CERTIFICATE_TTL};
use crate::to_failure;

const NOW_MS: u64 = 1_800_000_000_000;

fn key(seed: u8) -> ClusterKey {
    ClusterKey::from_seed(ClusterId::from_random(1), &[seed; 32]).unwrap()
}

fn with_settings(role: Role, settings: TlsSettings) -> Result<Arc<InternalTls>, TlsError> {
    InternalTls::new(settings, &key(1), role, ManualClock::at(NOW_MS))
}

fn with_clock(role: Role, clock: SharedClock) -> Arc<InternalTls> {
    InternalTls::new(TlsSettings::default(), &key(1), role, clock).unwrap()
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// Connects `client` to `server`, and returns the roles that the server saw.
async fn handshake(client: &InternalTls, server: &InternalTls) -> io::Result<Option<CertifiedRoles>> {
    let (listener, address) = listen().await;
    handshake_at(client, &address, server, &listener, "server.test:1").await
}

/// Like [`handshake`], where `address` leads to `listener` and the server advertises `advertised`.
async fn handshake_at(
    client: &InternalTls,
    address: &str,
    server: &InternalTls,
    listener: &TcpListener,
    advertised: &str,
) -> io::Result<Option<CertifiedRoles>> {
    let accept = async {
        let (socket, peer) = listener.accept().await.unwrap();
        let mut accepted = server.accept(socket, peer.ip(), advertised).await?;
        accepted.socket.write_all(b"settings").await.unwrap();
        accepted.socket.flush().await.unwrap();
        Some(accepted)
    };
    let (connected, accepted) = tokio::join!(client.connect(address, server.role), accept);
    let mut first = [0; 8];
    connected?.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"settings");
    Ok(accepted.unwrap().roles)
}

#[tokio::test]
async fn name_that_leads_to_another_server_is_refused() {
    let client = with_clock(Role::Gateway, ManualClock::at(NOW_MS));
    let (listener, literal) = listen().await;
    let name = literal.replace("127.0.0.1", "localhost");
    let (member, unlisted) = ("localhost:1", "localhost:2");
    crate::dial::add_member(member);
    for (role, address, advertised, is_refused) in [
        (Role::VolumeServer, &name, unlisted, true),
        (Role::VolumeServer, &name, name.as_str(), false),
        (Role::VolumeServer, &literal, unlisted, false),
        (Role::Filer, &name, member, true),
        (Role::Filer, &name, name.as_str(), false),
        // The name is an alias.
        (Role::Filer, &name, unlisted, false),
    ] {
        let server = with_clock(role, ManualClock::at(NOW_MS));
        let result = handshake_at(&client, address, &server, &listener, advertised).await;
        assert_eq!(result.is_err(), is_refused, "{role} {advertised} at {address}: {result:?}");
        if let Err(error) = result {
            assert!(error.to_string().contains(&format!("leads to the {role} {advertised}")), "{error}");
        }
    }
}

fn refusal_text(result: io::Result<Option<CertifiedRoles>>) -> String {
    let failure = to_failure(&refusal(&result.unwrap_err()).unwrap());
    assert_eq!(failure.code, ErrorCode::CredentialRefused);
    failure.message
}

#[tokio::test]
async fn certificates_are_renewed_and_tolerate_skew() {
    let (client_clock, server_clock) = (ManualClock::at(NOW_MS), ManualClock::at(NOW_MS));
    let client = with_clock(Role::Gateway, client_clock.clone());
    let server = with_clock(Role::Filer, server_clock.clone());
    let (skew_ms, ttl_ms) = (CLOCK_SKEW_MAX.as_millis() as u64, TLS_CERTIFICATE_TTL.as_millis() as u64);
    // The last step sets both clocks back.
    for now_ms in [NOW_MS, NOW_MS + ttl_ms / 3, NOW_MS + 100 * ttl_ms, NOW_MS - 100 * ttl_ms] {
        server_clock.set_wall_ms(now_ms);
        for client_ms in [now_ms, now_ms + skew_ms, now_ms - skew_ms] {
            client_clock.set_wall_ms(client_ms);
            let roles = handshake(&client, &server).await.unwrap().unwrap();
            assert!(roles.contains(Role::Gateway) && !roles.contains(Role::Filer));
        }
        for client_ms in [now_ms + 2 * skew_ms, now_ms - 2 * skew_ms] {
            client_clock.set_wall_ms(client_ms);
            assert!(refusal_text(handshake(&client, &server).await).contains("synchronise the clocks"));
        }
    }
}

#[tokio::test]
async fn other_key_for_the_same_cluster_is_refused() {
    let client =
        InternalTls::new(TlsSettings::default(), &key(2), Role::Gateway, ManualClock::at(NOW_MS)).unwrap();
    let server = with_clock(Role::Master, ManualClock::at(NOW_MS));
    assert!(refusal_text(handshake(&client, &server).await).contains("--cluster-key"));
}

#[test]
fn plaintext_needs_loopback_or_permission() {
    for mode in [TlsMode::Auto, TlsMode::Off, TlsMode::Required] {
        for allow_remote_plaintext in [false, true] {
            let settings = TlsSettings { mode, allow_remote_plaintext, ..TlsSettings::default() };
            let tls = with_settings(Role::Master, settings).unwrap();
            let permits = |address: &str| tls.permits_plaintext(address.parse().unwrap());
            let is_optional = mode != TlsMode::Required;
            assert_eq!(["127.0.0.1", "::1", "::ffff:127.0.0.1"].map(permits), [is_optional; 3]);
            assert_eq!(
                ["0.0.0.0", "::", "10.0.0.1"].map(permits),
                [is_optional && allow_remote_plaintext; 3]
            );
        }
    }
}

#[tokio::test]
async fn only_a_peer_without_tls_gets_plaintext() {
    for (mode, speaks_http2) in [(TlsMode::Auto, true), (TlsMode::Auto, false), (TlsMode::Required, true)] {
        let client = with_settings(Role::Gateway, TlsSettings { mode, ..TlsSettings::default() }).unwrap();
        let (listener, address) = listen().await;
        let server = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                if speaks_http2 {
                    tokio::spawn(h2::server::handshake(socket));
                }
            }
        });
        match client.connect(&address, Role::Filer).await {
            Ok(mut socket) => {
                assert!(mode == TlsMode::Auto && speaks_http2);
                let mut header = [0; 4];
                socket.read_exact(&mut header).await.unwrap();
                assert_eq!(header[3], 4, "the type of a SETTINGS frame");
            }
            Err(error) => {
                assert!(mode == TlsMode::Required || !speaks_http2, "{error}");
                assert_eq!(error.to_string().contains("does not support TLS"), speaks_http2, "{error}");
            }
        }
        server.abort();
    }
}

type Ca = CertifiedIssuer<'static, KeyPair>;

fn new_ca() -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes the CA bundle and a certificate from `issuer` to `dir`. No `usages` means any.
fn write_files(
    dir: &Path,
    trusted: &[&Ca],
    issuer: &Ca,
    role: Role,
    usages: &[ExtendedKeyUsagePurpose],
) -> TlsSettings {
    let (ca, cert, key) = (dir.join("ca.crt"), dir.join("tls.crt"), dir.join("tls.key"));
    let mut params = CertificateParams::new([dns_name(role).to_owned()]).unwrap();
    params.extended_key_usages = usages.to_vec();
    let pair = KeyPair::generate().unwrap();
    std::fs::write(&ca, trusted.iter().map(|ca| ca.pem()).collect::<String>()).unwrap();
    std::fs::write(&cert, params.signed_by(&pair, issuer).unwrap().pem()).unwrap();
    std::fs::write(&key, pair.serialize_pem()).unwrap();
    let authority = Authority::Operator { ca, certificate: CertificateFiles { cert, key } };
    TlsSettings { authority, ..TlsSettings::default() }
}

#[test]
fn unusable_certificate_is_named_at_start() {
    let (dir, ca, other) = (tempfile::tempdir().unwrap(), new_ca(), new_ca());
    for (issuer, role, usages, words) in [
        (&ca, Role::Gateway, vec![], "filer.haystore.internal"),
        (&other, Role::Filer, vec![], "ca.crt"),
        (&ca, Role::Filer, vec![ExtendedKeyUsagePurpose::ServerAuth], "client authentication"),
        (&ca, Role::Filer, vec![ExtendedKeyUsagePurpose::ClientAuth], "client authentication"),
    ] {
        let settings = write_files(dir.path(), &[&ca], issuer, role, &usages);
        let error = with_settings(Role::Filer, settings).err().unwrap().to_string();
        assert!(error.contains("tls.crt") && error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn files_reload_unless_they_are_unusable() {
    let (old, new) = (new_ca(), new_ca());
    let [server_dir, client_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let client = |trusted: &[&Ca], issuer| {
        with_settings(Role::Gateway, write_files(client_dir.path(), trusted, issuer, Role::Gateway, &[]))
            .unwrap()
    };
    let (old_client, new_client) = (client(&[&old], &old), client(&[&old, &new], &new));
    let settings = write_files(server_dir.path(), &[&old], &old, Role::Filer, &[]);
    let server = with_settings(Role::Filer, settings).unwrap();
    let reload = |trusted: &[&Ca], issuer, role| {
        write_files(server_dir.path(), trusted, issuer, role, &[]);
        server.files.as_ref().unwrap().reload()
    };
    assert!(!server.permits_plaintext([127, 0, 0, 1].into()));
    assert!(refusal_text(handshake(&new_client, &server).await).contains("does not trust the CA"));

    assert!(matches!(reload(&[&old], &old, Role::Master), Err(TlsError::WrongRole { .. })));
    assert!(matches!(reload(&[&old], &new, Role::Filer), Err(TlsError::Untrusted { .. })));
    // The rejected certificate was not loaded, so it stays out of use when its CA becomes trusted.
    std::fs::write(server_dir.path().join("ca.crt"), old.pem() + &new.pem()).unwrap();
    std::fs::write(server_dir.path().join("tls.key"), "").unwrap();
    assert!(matches!(server.files.as_ref().unwrap().reload(), Err(TlsError::File(_))));
    assert!(matches!(reload(&[], &old, Role::Filer), Err(TlsError::File(_))));
    handshake(&old_client, &server).await.unwrap();

    reload(&[&new], &new, Role::Filer).unwrap();
    handshake(&new_client, &server).await.unwrap();
    assert!(refusal_text(handshake(&old_client, &server).await).contains("not from this cluster's CA"));
}

#[test]
fn failures_are_logged_once_per_interval() {
    let limiter = LogLimiter::default();
    let times = [0, 1, 2, 3, 4].map(|halves| TLS_FAILURE_LOG_INTERVAL * halves / 2);
    assert_eq!(times.map(|now| limiter.allows(now)), [true, false, true, false, true]);
}
