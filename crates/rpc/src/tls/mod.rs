//! Mutual TLS between processes. Both ends present a certificate that names their role. By default the CA is
//! derived from the cluster key, so a cluster needs no further set-up.
//!
//! - One port serves TLS and plaintext, because addresses are stored in the Raft groups and the volume map.
//! - A client falls back to plaintext only if the reply is not a TLS record. A timeout or a certificate error does not
//!   show that the peer lacks TLS.
//! - A client waits for the server's first bytes. In TLS 1.3 it would otherwise learn of its rejection during a call,
//!   whose outcome would be unknown.

mod accept;
mod connect;
mod derived;
mod files;
mod https;
mod read_buffer;
mod roles;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
pub use hay_tls::CertificateFiles;
use parking_lot::Mutex;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::time_provider::TimeProvider;
use rustls::{CipherSuite, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};

pub use accept::Accepted;
pub(super) use connect::refusal;
use derived::DerivedCa;
use files::OperatorFiles;
pub use https::HttpsIssuer;
pub use roles::{CertifiedRoles, dns_name};

use super::Role;
use super::credential::ClusterKey;
use crate::limits::TLS_FAILURE_LOG_INTERVAL;

/// The ALPN name of HTTP/2, which gRPC requires over TLS.
const ALPN_HTTP2: &[u8] = b"h2";
/// The ALPN name of HTTP/2 after the server's advertised address, which is preceded by its length in two bytes.
/// Certificates name only roles, so this is how a client tells the servers of one role apart.
const ALPN_ADDRESS_THEN_HTTP2: &[u8] = b"hay-address-h2";

/// A connection's byte stream, with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// When a process uses TLS. Every mode accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TlsMode {
    /// Dials with TLS. Where plaintext is permitted, accepts it and uses it for peers that have no TLS.
    #[default]
    Auto,
    /// Never uses plaintext.
    Required,
    /// Dials without TLS.
    Off,
}

/// The TLS settings of a process.
#[derive(Debug, Clone, Default)]
pub struct TlsSettings {
    pub mode: TlsMode,
    /// Permits plaintext on addresses other than loopback, unless TLS is required.
    pub allow_remote_plaintext: bool,
    pub authority: Authority,
}

/// The CA that issues this process's certificate, and the CAs that it trusts.
#[derive(Debug, Clone, Default)]
pub enum Authority {
    /// Only the CA derived from the cluster key.
    #[default]
    Derived,
    /// Trusts both CAs, while a cluster moves from one to the other. Without `certificate`, the derived CA
    /// issues one.
    Both { ca: PathBuf, certificate: Option<CertificateFiles> },
    /// Only the CAs in the file `ca`.
    Operator { ca: PathBuf, certificate: CertificateFiles },
}

/// An error in loading or issuing certificates.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(transparent)]
    File(#[from] hay_tls::Error),
    #[error("{path} holds an invalid CA certificate ({cause}); replace the file")]
    InvalidCa { path: PathBuf, cause: rustls::Error },
    #[error("the certificate {path} is not for the {role} role; reissue it with the DNS name {}", dns_name(*.role))]
    WrongRole { path: PathBuf, role: Role },
    #[error(
        "the certificate {path} does not verify against the CA {ca} ({cause}); have that CA issue it for both \
         server and client authentication, with basicConstraints=CA:FALSE, and append any intermediate certificates"
    )]
    Untrusted { path: PathBuf, ca: PathBuf, cause: rustls::Error },
    #[error("cannot issue a certificate from the cluster key: {0}")]
    Issue(#[from] rcgen::Error),
    #[error("cannot configure TLS: {0}")]
    Configure(#[from] rustls::Error),
    #[error("cannot configure TLS: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// A process's certificate, trusted CAs and plaintext policy, for both dialling and accepting.
pub struct InternalTls {
    role: Role,
    mode: TlsMode,
    allow_remote_plaintext: bool,
    derived: DerivedCa,
    trusts_derived: bool,
    files: Option<OperatorFiles>,
    provider: Arc<CryptoProvider>,
    time: Arc<ClockTime>,
    accept_log: LogLimiter,
    connect_log: LogLimiter,
}

impl InternalTls {
    /// Sets up TLS for a process with `role`. Reads the operator's files, if any, with blocking I/O.
    pub fn new(
        settings: TlsSettings,
        key: &ClusterKey,
        role: Role,
        clock: SharedClock,
    ) -> Result<Arc<Self>, TlsError> {
        let mut provider = hay_tls::provider_without_p384();
        // AES-128 needs 10 rounds per block, and the default AES-256 needs 14.
        provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        let provider = Arc::new(provider);
        let load = |ca, certificate| OperatorFiles::load(ca, certificate, role, clock.clone()).map(Some);
        let (files, trusts_derived) = match settings.authority {
            Authority::Derived => (None, true),
            Authority::Both { ca, certificate } => (load(ca, certificate)?, true),
            Authority::Operator { ca, certificate } => (load(ca, Some(certificate))?, false),
        };
        Ok(Arc::new(Self {
            role,
            mode: settings.mode,
            allow_remote_plaintext: settings.allow_remote_plaintext,
            derived: DerivedCa::new(key, role)?,
            trusts_derived,
            files,
            provider,
            time: Arc::new(ClockTime(clock)),
            accept_log: LogLimiter::default(),
            connect_log: LogLimiter::default(),
        }))
    }

    pub fn mode(&self) -> TlsMode {
        self.mode
    }

    /// Whether plaintext is permitted on a port that listens on `address`, or to a peer at `address`.
    pub fn permits_plaintext(&self, address: IpAddr) -> bool {
        // Plaintext would let any holder of the cluster key bypass the roles that an operator's CA grants.
        self.mode != TlsMode::Required
            && self.trusts_derived
            && (self.allow_remote_plaintext || address.to_canonical().is_loopback())
    }

    /// Returns the certificate and trusted CAs for one handshake. Each handshake builds its configuration
    /// from these, which costs little next to the key exchange and applies renewals at once.
    fn material(&self) -> Result<(Arc<SingleCertAndKey>, Arc<RootCertStore>), TlsError> {
        let Material { certificate, mut roots } =
            self.files.as_ref().map(OperatorFiles::current).unwrap_or_default();
        if self.trusts_derived {
            self.derived.trusted().try_for_each(|ca| roots.add(ca.clone()))?;
        }
        let certificate = match certificate {
            Some(certificate) => certificate,
            None => self.derived.current(self.time.0.wall_ms(), &self.provider)?,
        };
        Ok((Arc::new(certificate.into()), Arc::new(roots)))
    }
}

/// The contents of an operator's files.
#[derive(Clone)]
struct Material {
    certificate: Option<Arc<CertifiedKey>>,
    roots: RootCertStore,
}

impl Default for Material {
    fn default() -> Self {
        Self { certificate: None, roots: RootCertStore::empty() }
    }
}

/// Gives rustls the process's clock.
struct ClockTime(SharedClock);

impl std::fmt::Debug for ClockTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClockTime")
    }
}

impl TimeProvider for ClockTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(&self.0))
    }
}

fn unix_time(clock: &SharedClock) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(clock.wall_ms()))
}

/// Allows one log line per [`TLS_FAILURE_LOG_INTERVAL`], because a refused peer retries continuously.
#[derive(Default)]
struct LogLimiter {
    next: Mutex<Duration>,
}

impl LogLimiter {
    fn allows(&self, now: Duration) -> bool {
        let mut next = self.next.lock();
        let is_due = now >= *next;
        if is_due {
            *next = now + TLS_FAILURE_LOG_INTERVAL;
        }
        is_due
    }
}

/// Explains a handshake error in which one end rejected the other's certificate. Returns `None` for any other
/// error.
fn certificate_problem(error: &std::io::Error) -> Option<String> {
    use rustls::AlertDescription as Alert;
    use rustls::CertificateError as Invalid;
    use rustls::Error::{AlertReceived, InvalidCertificate, NoCertificatesPresented};

    const SAME_KEY: &str = "give both servers the same --cluster-key file and --internal-tls-ca";
    const CLOCKS: &str = "synchronise the clocks of both machines (maximum skew: two hours), or renew the \
                          --internal-tls-cert file";
    Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        NoCertificatesPresented => "the peer presented no certificate".to_owned(),
        InvalidCertificate(Invalid::UnknownIssuer | Invalid::BadSignature) => {
            format!("the peer's certificate is not from this cluster's CA; {SAME_KEY}")
        }
        InvalidCertificate(Invalid::ExpiredContext { .. } | Invalid::NotValidYetContext { .. }) => {
            format!("the peer's certificate has expired or is not valid yet; {CLOCKS}")
        }
        InvalidCertificate(cause) => format!("the peer's certificate is invalid: {cause}"),
        AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            format!("the peer does not trust the CA of this process's certificate; {SAME_KEY}")
        }
        AlertReceived(Alert::CertificateExpired) => {
            format!("the peer finds this process's certificate expired or not valid yet; {CLOCKS}")
        }
        AlertReceived(Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown) => {
            "the peer rejected this process's certificate; see the peer's log".to_owned()
        }
        _ => return None,
    })
}
