//! TLS for connections to the database: libpq's `ssl*` options, and explanations of certificate errors.

use std::error::Error as _;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;

use super::error::AddressError;
use super::syntax::Options;

/// The effective `sslmode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Disable,
    Allow,
    Prefer,
    VerifyCa,
    VerifyFull,
}

/// Whether and how connections use TLS. `None` if they never do.
#[derive(Clone)]
pub(super) struct Tls(Option<(Mode, ClientConfig)>);

impl Tls {
    pub fn mode(&self) -> Mode {
        self.0.as_ref().map_or(Mode::Disable, |(mode, _)| *mode)
    }

    pub fn config(&self) -> Option<&ClientConfig> {
        self.0.as_ref().map(|(_, config)| config)
    }
}

impl Mode {
    /// Whether every connection is encrypted, and goes to a verified server.
    pub fn is_verified(self) -> bool {
        matches!(self, Self::VerifyCa | Self::VerifyFull)
    }

    /// How to connect first, and how if that fails. Like libpq, `prefer` falls back after a failed handshake
    /// or login too, because pg_hba.conf may admit a client only without TLS.
    pub fn attempts(self) -> (SslMode, Option<SslMode>) {
        match self {
            Self::Disable => (SslMode::Disable, None),
            Self::Allow => (SslMode::Disable, Some(SslMode::Prefer)),
            Self::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Self::VerifyCa | Self::VerifyFull => (SslMode::Require, None),
        }
    }
}

/// Removes the TLS options from `options`.
pub(super) fn configure(options: &mut Options, ca: Option<&Path>) -> Result<Tls, AddressError> {
    let [root, certificate, key] =
        ["sslrootcert", "sslcert", "sslkey"].map(|name| options.remove(name).map(PathBuf::from));
    let oldest = minor_version(options, "ssl_min_protocol_version")?.unwrap_or(2);
    let newest = minor_version(options, "ssl_max_protocol_version")?.unwrap_or(3);
    let sends_name = options.remove("sslsni").is_none_or(|value| value != "0");
    let names_certificates = root.is_some() || certificate.is_some();
    // Required TLS is always verified, so `require` is stricter than in libpq.
    let mode = match options.remove("sslmode").as_deref() {
        Some("disable") => return Ok(Tls(None)),
        Some("allow") if !names_certificates => Mode::Allow,
        None | Some("prefer") if !names_certificates => Mode::Prefer,
        None | Some("allow" | "prefer" | "require" | "verify-full") => Mode::VerifyFull,
        Some("verify-ca") => Mode::VerifyCa,
        Some(_) => {
            let problem = "must be disable, allow, prefer, require, verify-ca or verify-full";
            return Err(AddressError::option("sslmode", problem));
        }
    };
    if !mode.is_verified() && newest < oldest.max(2) {
        return Ok(Tls(None));
    }
    let checks_name = mode == Mode::VerifyFull;
    let roots = match root.as_deref().or(ca).filter(|path| *path != Path::new("system")) {
        _ if !mode.is_verified() => None,
        Some(path) => Some(roots_in(path)?),
        None if checks_name => Some(system_roots()?),
        None => {
            let problem = "must name a CA file for sslmode=verify-ca, since anyone can get a certificate from a public CA";
            return Err(AddressError::option("sslrootcert", problem));
        }
    };
    let provider = hay_tls::provider();
    let verifier = Verifier { roots, algorithms: provider.signature_verification_algorithms, checks_name };
    let versions =
        [(2, &TLS12), (3, &TLS13)].into_iter().filter(|(minor, _)| (oldest..=newest).contains(minor));
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions.map(|(_, version)| version).collect::<Vec<_>>())
        .map_err(|_| AddressError::option("ssl_max_protocol_version", "must allow TLSv1.2 or TLSv1.3"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match (certificate, key.filter(|_| mode.is_verified())) {
        (None, None) => builder.with_no_client_auth(),
        (Some(certificate), Some(path)) => {
            let key = PrivateKeyDer::from_pem_file(&path)
                .map_err(|error| unusable(&path, format!("{error}; an unencrypted PEM key is required")))?;
            let chain = certificates_in(&certificate)?;
            let key = hay_tls::complete_ec_key(&key, &chain).unwrap_or(key);
            builder
                .with_client_auth_cert(chain, key)
                .map_err(|error| unusable(&certificate, explain_client_certificate(&error)))?
        }
        (Some(_), None) => return Err(AddressError::option("sslkey", "is required with `sslcert`")),
        (None, Some(_)) => return Err(AddressError::option("sslcert", "is required with `sslkey`")),
    };
    config.enable_sni = sends_name;
    // Servers require this for `sslnegotiation=direct`.
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(Tls(Some((mode, config))))
}

fn minor_version(options: &mut Options, name: &str) -> Result<Option<u8>, AddressError> {
    match options.remove(name).as_deref() {
        None => Ok(None),
        Some("TLSv1" | "TLSv1.1") => Ok(Some(1)),
        Some("TLSv1.2") => Ok(Some(2)),
        Some("TLSv1.3") => Ok(Some(3)),
        Some(_) => Err(AddressError::option(name, "must be TLSv1.2 or TLSv1.3")),
    }
}

fn unusable(path: &Path, reason: impl Display) -> AddressError {
    AddressError::Certificates { path: path.to_owned(), reason: reason.to_string() }
}

fn certificates_in(path: &Path) -> Result<Vec<CertificateDer<'static>>, AddressError> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = found.map_err(|error| unusable(path, error))?;
    if found.is_empty() { Err(unusable(path, "it holds no PEM certificate")) } else { Ok(found) }
}

fn roots_in(path: &Path) -> Result<RootCertStore, AddressError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates_in(path)? {
        roots.add(certificate).map_err(|error| unusable(path, error))?;
    }
    Ok(roots)
}

fn system_roots() -> Result<RootCertStore, AddressError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() { Err(AddressError::NoRoots) } else { Ok(roots) }
}

fn explain_client_certificate(error: &Error) -> String {
    format!("{error}; an X.509 version 3 certificate that matches `sslkey` is required")
}

/// If `error` is the rejection of a server's certificate, says what is required instead.
pub(super) fn certificate_hint(error: &tokio_postgres::Error) -> Option<&'static str> {
    let cause = error.source()?.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref::<Error>()?;
    let Error::InvalidCertificate(cause) = cause else { return None };
    Some(match cause {
        // The last two mean that a trusted CA has the issuer's name, but another key.
        CertificateError::UnknownIssuer
        | CertificateError::BadSignature
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the server's certificate must be signed by a trusted CA: name that CA's file with sslrootcert= or \
             --postgres-ca"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the server's certificate must list this host in subjectAltName (the common name is ignored): \
             reissue it, connect by a listed name, or use sslmode=verify-ca"
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            "the server's certificate must be valid now: renew it, or correct this machine's clock"
        }
        _ => {
            "the server's certificate must be X.509 version 3, not a CA (basicConstraints=CA:FALSE, even if \
             self-signed), valid for serverAuth, and signed with SHA-256 or stronger: reissue it"
        }
    })
}

/// Verifies a server's certificate chain and, except for `sslmode=verify-ca`, its name.
#[derive(Debug)]
struct Verifier {
    /// `None` accepts any certificate. The server must still have its key, on which channel binding relies.
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
