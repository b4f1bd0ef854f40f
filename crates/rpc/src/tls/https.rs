//! The certificates of `--https`, which come from the cluster key.
//!
//! Their CA is not the internal one, so neither kind of certificate can stand in for the other. Each seed has a CA,
//! and certifies that of its successor. A client that trusts an earlier CA therefore survives a rotation, and one that
//! has the current CA does not trust a retired key.

use std::net::IpAddr;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SerialNumber,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SigningKey};

use super::TlsError;
use super::derived::{derived_key, set_validity};
use crate::credential::ClusterKey;
use crate::rotation::Seed;

/// Changing this label or the CA's name would end the trust of every credentials file.
const DERIVATION_LABEL: &str = "the HTTPS certificate authority";
/// The rotations that a client's CA outlasts. rustls accepts no more intermediate certificates.
const ROTATIONS_MAX: usize = 6;
/// Every certificate has these names, for clients behind a tunnel or a published port.
const LOOPBACK_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The CA of one seed.
struct Ca {
    params: CertificateParams,
    key: KeyPair,
}

impl Ca {
    fn of(seed: Seed) -> Result<Self, TlsError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("Haystore HTTPS {}", seed.fingerprint()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.use_authority_key_identifier_extension = true;
        Ok(Self { params, key: derived_key(seed, DERIVATION_LABEL)? })
    }

    fn issuer(&self) -> Issuer<'_, &KeyPair> {
        Issuer::from_params(&self.params, &self.key)
    }
}

/// Issues a certificate for each handshake, so that nobody has to list the server's names or renew anything.
pub struct HttpsIssuer {
    ca: Ca,
    /// From the current CA back to earlier ones.
    intermediates: Vec<CertificateDer<'static>>,
    key: KeyPair,
    signer: Arc<dyn SigningKey>,
    clock: SharedClock,
}

impl HttpsIssuer {
    pub fn new(key: &ClusterKey, clock: SharedClock) -> Result<Arc<Self>, TlsError> {
        let seeds = key.seeds();
        let earlier = seeds.previous.iter().chain(seeds.retired.iter().rev()).take(ROTATIONS_MAX);
        let mut intermediates = Vec::new();
        let mut successor = Ca::of(seeds.current())?;
        for seed in earlier {
            let ca = Ca::of(*seed)?;
            intermediates.push(successor.params.signed_by(&successor.key, &ca.issuer())?.into());
            successor = ca;
        }
        // More clients accept P-256 than Ed25519 in a handshake.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let der = PrivatePkcs8KeyDer::from(key.serialize_der());
        let signer = hay_tls::provider().key_provider.load_private_key(der.into())?;
        Ok(Arc::new(Self { ca: Ca::of(seeds.current())?, intermediates, key, signer, clock }))
    }

    /// The CA certificates that clients should trust, as PEM. They are not secret.
    pub fn ca_certificates(key: &ClusterKey) -> Result<String, TlsError> {
        let mut pem = String::new();
        for seed in key.seeds().accepted() {
            let ca = Ca::of(seed)?;
            pem.push_str(&ca.params.self_signed(&ca.key)?.pem());
        }
        Ok(pem)
    }

    /// The certificate of a connection that has arrived at `local`.
    pub fn resolver(self: &Arc<Self>, local: IpAddr) -> Arc<dyn ResolvesServerCert> {
        Arc::new(Resolver { issuer: Arc::clone(self), local })
    }

    fn issue(&self, names: Vec<String>) -> Result<CertifiedKey, TlsError> {
        let now_ms = self.clock.wall_ms();
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name.push(DnType::CommonName, "Haystore");
        set_validity(&mut params, now_ms);
        // By default the key decides the number, and some clients refuse two certificates that share one.
        params.serial_number = Some(SerialNumber::from(self.clock.monotonic().as_nanos() as u64 ^ now_ms));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let mut chain = vec![params.signed_by(&self.key, &self.ca.issuer())?.into()];
        chain.extend(self.intermediates.iter().cloned());
        Ok(CertifiedKey::new(chain, Arc::clone(&self.signer)))
    }
}

impl std::fmt::Debug for HttpsIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpsIssuer")
    }
}

#[derive(Debug)]
struct Resolver {
    issuer: Arc<HttpsIssuer>,
    local: IpAddr,
}

impl ResolvesServerCert for Resolver {
    /// A client sends the host name that it expects, but never an IP address.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let local = self.local.to_canonical().to_string();
        let mut names: Vec<String> = LOOPBACK_NAMES.map(str::to_owned).into();
        let requested = hello.server_name().unwrap_or(&local);
        if !LOOPBACK_NAMES.contains(&requested) {
            names.insert(0, requested.to_owned());
        }
        let issued = self.issuer.issue(names);
        issued.inspect_err(|error| tracing::debug!(%error, "no HTTPS certificate issued")).ok().map(Arc::new)
    }
}
