//! Loads, verifies and reloads TLS certificates.

mod client;
mod ec_key;
mod error;
mod inspect;
mod limits;
mod pem;
mod reloading;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

pub use client::{check_ca_file, client_config, client_config_with};
pub use ec_key::complete_ec_key;
pub use error::Error;
pub use inspect::{host_names, is_valid_for};
pub use pem::read_certificates;
pub use reloading::{CertificateFiles, ReloadingCertificate};

/// Marks the response of an HTTPS port to plain HTTP. A client could not read a message in response to HEAD.
pub const HTTPS_REQUIRED_HEADER: &str = "x-haystore-https-required";

/// The cryptography that all TLS connections use.
#[expect(deprecated, reason = "a provider with post-quantum algorithms is a second cryptography library")]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = rustls::crypto::ring::default_provider();
        // A client sends a key share for the first group, and P-384 is by far the slowest.
        provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// [`provider`] without the key exchange P-384. A rustls server chooses that group whenever both sides have it.
/// Most clients list it without a key share, so their handshake would take another round trip.
pub fn provider_without_p384() -> CryptoProvider {
    let mut provider = CryptoProvider::clone(&provider());
    provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
    provider
}

/// Makes [`provider`] the default of the process, which `reqwest` needs. Later calls do nothing.
pub fn install_provider() {
    let _ = CryptoProvider::clone(&provider()).install_default();
}
