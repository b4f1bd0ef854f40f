//! An operator's CA bundle, certificate and key, which reload without a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_tls::{CertificateFiles, ReloadingCertificate};
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;

use super::{CertifiedRoles, InternalTls, Material, TlsError, unix_time};
use crate::Role;
use crate::limits::TLS_RELOAD_INTERVAL;

/// The `certificate` label of the metrics.
const LABEL: &str = "internal";

pub(super) struct OperatorFiles {
    ca: PathBuf,
    certificate: Option<(PathBuf, Arc<ReloadingCertificate>)>,
    role: Role,
    clock: SharedClock,
    /// The last contents in which the certificate had the role and verified against the CA.
    current: Mutex<Material>,
}

impl OperatorFiles {
    pub(super) fn load(
        ca: PathBuf,
        certificate: Option<CertificateFiles>,
        role: Role,
        clock: SharedClock,
    ) -> Result<Self, TlsError> {
        let load = |files: CertificateFiles| {
            let path = files.cert.clone();
            ReloadingCertificate::load(files, LABEL, clock.clone()).map(|loaded| (path, loaded))
        };
        let certificate = certificate.map(load).transpose()?;
        let files = Self { ca, certificate, role, clock, current: Mutex::default() };
        files.adopt(files.read_roots()?)?;
        Ok(files)
    }

    pub(super) fn current(&self) -> Material {
        self.current.lock().clone()
    }

    /// Rereads all files. What is invalid stays as it was.
    pub(super) fn reload(&self) -> Result<(), TlsError> {
        let roots = self.read_roots()?;
        let reloaded = self
            .certificate
            .as_ref()
            .map(|(path, certificate)| certificate.reload_checked(|new| self.verify(new, path, &roots)));
        let adopted = self.adopt(roots);
        reloaded.transpose()?;
        adopted
    }

    fn read_roots(&self) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for root in hay_tls::read_certificates(&self.ca)? {
            roots.add(root).map_err(|cause| TlsError::InvalidCa { path: self.ca.clone(), cause })?;
        }
        Ok(roots)
    }

    /// Starts using `roots` and the loaded certificate, if they fit together.
    fn adopt(&self, roots: RootCertStore) -> Result<(), TlsError> {
        let mut certificate = None;
        if let Some((path, loaded)) = &self.certificate {
            self.verify(certificate.insert(loaded.current()), path, &roots)?;
        }
        *self.current.lock() = Material { certificate, roots };
        Ok(())
    }

    /// Checks `certificate` as peers will, both as a server's and as a client's.
    fn verify(&self, certificate: &CertifiedKey, path: &Path, roots: &RootCertStore) -> Result<(), TlsError> {
        let untrusted = |cause| TlsError::Untrusted { path: path.to_owned(), ca: self.ca.clone(), cause };
        let (leaf, intermediates) = certificate
            .cert
            .split_first()
            .ok_or_else(|| untrusted(rustls::Error::NoCertificatesPresented))?;
        if !CertifiedRoles::of(leaf).contains(self.role) {
            return Err(TlsError::WrongRole { path: path.to_owned(), role: self.role });
        }
        let (provider, now) = (hay_tls::provider(), unix_time(&self.clock));
        let algorithms = provider.signature_verification_algorithms.all;
        let parsed = ParsedCertificate::try_from(leaf).map_err(untrusted)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
            .map_err(untrusted)?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots.clone()), provider).build()?;
        verifier.verify_client_cert(leaf, intermediates, now).map(drop).map_err(untrusted)
    }
}

impl InternalTls {
    /// Reloads the operator's files periodically, until dropped. Returns at once if there are none.
    pub async fn watch(self: Arc<Self>) {
        if self.files.is_none() {
            return;
        }
        let failures = metrics::counter!("hay_tls_reload_failures_total", "certificate" => LABEL);
        let (mut last_error, mut logged) = (None, None);
        loop {
            tokio::time::sleep(TLS_RELOAD_INTERVAL).await;
            let tls = self.clone();
            let reload = move || tls.files.as_ref()?.reload().err().map(|error| error.to_string());
            let Ok(error) = tokio::task::spawn_blocking(reload).await else { continue };
            // A single failure is normal while the files are replaced one after the other.
            let lasting = error.clone().filter(|_| error == last_error);
            if let Some(error) = &lasting {
                failures.increment(1);
                if lasting != logged {
                    tracing::error!(%error, "cannot reload internal TLS files; the previous ones stay in use");
                }
            }
            logged = lasting;
            last_error = error;
        }
    }
}
