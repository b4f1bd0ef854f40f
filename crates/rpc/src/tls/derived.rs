//! The CA that every process derives from the cluster key, and the short-lived certificates that it issues.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ED25519,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use super::{TlsError, dns_name};
use crate::Role;
use crate::credential::ClusterKey;
use crate::limits::{CLOCK_SKEW_MAX, TLS_CERTIFICATE_TTL};
use crate::rotation::Seed;

/// Changing this label or the CA's name would stop two releases from trusting each other.
const DERIVATION_LABEL: &str = "the internal TLS certificate authority";
/// The PKCS #8 encoding of an Ed25519 key is this prefix followed by the seed (RFC 8410).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// The start of the year 9000. Dates beyond the year 9999 would make the date library panic.
const WALL_MS_MAX: u64 = 221_845_392_000_000;

/// The key that `seed` yields for the purpose `label`.
pub(super) fn derived_key(seed: Seed, label: &str) -> Result<KeyPair, TlsError> {
    let pkcs8 = PrivatePkcs8KeyDer::from([PKCS8_PREFIX, &seed.derive(label)].concat());
    Ok(KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &PKCS_ED25519)?)
}

/// Sets the validity period of a certificate that is issued at `now_ms`.
pub(super) fn set_validity(params: &mut CertificateParams, now_ms: u64) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let now = Duration::from_millis(now_ms.min(WALL_MS_MAX));
    params.not_before = epoch + now.saturating_sub(CLOCK_SKEW_MAX);
    params.not_after = epoch + (now + TLS_CERTIFICATE_TTL + CLOCK_SKEW_MAX);
}

pub(super) struct DerivedCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The CA that is also trusted during a rotation.
    alternate: Option<CertifiedIssuer<'static, KeyPair>>,
    role: Role,
    /// This process's certificate and its time of issue in wall-clock ms.
    issued: Mutex<Option<(Arc<CertifiedKey>, u64)>>,
}

impl DerivedCa {
    pub(super) fn new(key: &ClusterKey, role: Role) -> Result<Self, TlsError> {
        let issuer = Self::issuer(key, key.seeds().current())?;
        let alternate = key.seeds().alternate().map(|seed| Self::issuer(key, seed)).transpose()?;
        Ok(Self { issuer, alternate, role, issued: Mutex::new(None) })
    }

    fn issuer(key: &ClusterKey, seed: Seed) -> Result<CertifiedIssuer<'static, KeyPair>, TlsError> {
        let pair = derived_key(seed, DERIVATION_LABEL)?;
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, format!("Haystore cluster {}", key.cluster()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(CertifiedIssuer::self_signed(params, pair)?)
    }

    pub(super) fn trusted(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        std::iter::once(&self.issuer).chain(&self.alternate).map(|issuer| issuer.der())
    }

    /// Returns this process's certificate. Replaces it after half its lifetime, or if the clock has gone back.
    pub(super) fn current(
        &self,
        now_ms: u64,
        provider: &CryptoProvider,
    ) -> Result<Arc<CertifiedKey>, TlsError> {
        let mut issued = self.issued.lock();
        if let Some((certificate, issued_ms)) = &*issued
            && let Some(age_ms) = now_ms.checked_sub(*issued_ms)
            && Duration::from_millis(age_ms) < TLS_CERTIFICATE_TTL / 2
        {
            return Ok(certificate.clone());
        }
        let certificate = Arc::new(self.issue(now_ms, provider)?);
        *issued = Some((certificate.clone(), now_ms));
        Ok(certificate)
    }

    fn issue(&self, now_ms: u64, provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
        let mut params = CertificateParams::new([dns_name(self.role).to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, dns_name(self.role));
        set_validity(&mut params, now_ms);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let pair = KeyPair::generate_for(&PKCS_ED25519)?;
        let chain = vec![params.signed_by(&pair, &self.issuer)?.into()];
        Ok(CertifiedKey::from_der(chain, PrivatePkcs8KeyDer::from(pair.serialize_der()).into(), provider)?)
    }
}
