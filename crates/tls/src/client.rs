//! Verifies the certificate of an HTTPS server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use crate::inspect::{host_names, is_valid_for, validity_s};
use crate::{Error, provider, read_certificates};

/// Configures an HTTP/1.1 client that trusts the system's certificate authorities and those in `ca_file`. The
/// file may also contain the server's own certificate.
pub fn client_config(ca_file: Option<&Path>) -> Result<ClientConfig, Error> {
    client_config_with(ca_file, None)
}

/// Like [`client_config`], but also trusts `ca_certificates`, the PEM text in a credentials file.
pub fn client_config_with(
    ca_file: Option<&Path>,
    ca_certificates: Option<&str>,
) -> Result<ClientConfig, Error> {
    let mut verifier = Verifier::new(ca_file)?;
    for certificate in CertificateDer::pem_slice_iter(ca_certificates.unwrap_or_default().as_bytes()) {
        let certificate = certificate.map_err(|_| Error::InvalidInlineCa)?;
        verifier.roots.add(certificate).map_err(|_| Error::InvalidInlineCa)?;
    }
    // A machine without certificate authorities can still use `ca_file`.
    verifier.roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Checks that [`client_config`] can use the file.
pub fn check_ca_file(path: &Path) -> Result<(), Error> {
    Verifier::new(Some(path)).map(drop)
}

/// The usual verification, except that a certificate listed in the CA file needs no issuer. Otherwise a
/// self-signed certificate from `openssl req -x509` would be refused, because it is marked as a CA.
#[derive(Debug)]
pub(crate) struct Verifier {
    roots: RootCertStore,
    listed: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(crate) fn new(ca_file: Option<&Path>) -> Result<Self, Error> {
        let (mut roots, mut listed) = (RootCertStore::empty(), Vec::new());
        if let Some(path) = ca_file {
            listed = read_certificates(path)?;
            for certificate in &listed {
                roots.add(certificate.clone()).map_err(|_| Error::InvalidCertificate(path.to_owned()))?;
            }
        }
        Ok(Self { roots, listed, algorithms: provider().signature_verification_algorithms })
    }
}

fn verify_validity(certificate: &CertificateDer<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let (start_s, end_s) = validity_s(certificate).ok_or(CertificateError::BadEncoding)?.into_inner();
    let [not_before, not_after] =
        [start_s, end_s].map(|s| UnixTime::since_unix_epoch(Duration::from_secs(s)));
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else {
        Ok(())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.listed.iter().any(|listed| listed.as_ref() == certificate.as_ref()) {
            verify_validity(certificate, now)?;
        } else {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        if !is_valid_for(certificate, &name.to_str()) {
            let (expected, presented) = (name.to_owned(), host_names(certificate));
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
