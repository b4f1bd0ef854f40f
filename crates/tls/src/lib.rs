//! Loads and reloads TLS certificates.

mod error;
mod inspect;
mod limits;
mod pem;
mod reloading;

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

pub use error::Error;
pub use inspect::{host_names, is_valid_for};
pub use pem::read_certificates;
pub use reloading::{CertificateFiles, ReloadingCertificate};

/// The cryptography that all TLS connections use.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&PROVIDER)
}
