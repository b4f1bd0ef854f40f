//! Errors of certificate and key files.

use std::path::PathBuf;

use hay_common::date::rfc3339;

use crate::limits::PEM_FILE_BYTES_MAX;

/// Why a certificate or key file is unusable. No message quotes a file's contents, which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {path}: {cause}")]
    Unreadable { path: PathBuf, cause: std::io::Error },
    #[error("{0} is larger than {PEM_FILE_BYTES_MAX} bytes; it must be a certificate or key in PEM format")]
    TooLarge(PathBuf),
    #[error("{0} contains no certificate; it must be in PEM format, with a line -----BEGIN CERTIFICATE-----")]
    NoCertificate(PathBuf),
    #[error("{0} contains a certificate that is truncated, corrupt or not X.509 version 3; replace the file")]
    InvalidCertificate(PathBuf),
    #[error("{0} contains no private key; it must be in PEM format and have no passphrase")]
    NoKey(PathBuf),
    #[error(
        "the private key in {0} is corrupt or unsupported; use RSA (2048 to 4096 bits), ECDSA (P-256 or P-384) \
         or Ed25519"
    )]
    InvalidKey(PathBuf),
    #[error(
        "the private key in {key} does not match the first certificate in {cert}; use the key for which that \
         certificate was issued"
    )]
    Mismatched { cert: PathBuf, key: PathBuf },
    #[error("the certificate in {path} expired at {}; renew it", rfc3339(*not_after_ms))]
    Expired { path: PathBuf, not_after_ms: u64 },
    #[error(
        "the certificate in {path} is not valid before {}; check this machine's clock",
        rfc3339(*not_before_ms)
    )]
    NotYetValid { path: PathBuf, not_before_ms: u64 },
    #[error(
        "ca_certificates in the credentials file is corrupt; copy it again from the server's credentials.toml"
    )]
    InvalidInlineCa,
    #[error("cannot configure TLS: {0}")]
    Configuration(#[from] rustls::Error),
}
