//! How a certificate names roles, and which roles may connect to each port.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;

use crate::Role::{self, Admin, Filer, Gateway, Master, VolumeServer};

const ROLES: [Role; 5] = [Master, VolumeServer, Filer, Gateway, Admin];

/// The DNS name by which a certificate grants `role`. It is never resolved.
pub fn dns_name(role: Role) -> &'static str {
    match role {
        Master => "master.haystore.internal",
        VolumeServer => "volume-server.haystore.internal",
        Filer => "filer.haystore.internal",
        Gateway => "gateway.haystore.internal",
        Admin => "admin.haystore.internal",
    }
}

/// The roles that may connect to a port of `server`.
pub(super) fn callers(server: Role) -> &'static [Role] {
    match server {
        Master => &ROLES,
        VolumeServer => &[VolumeServer, Filer, Gateway, Admin],
        Filer => &[Filer, Gateway, Admin],
        Gateway | Admin => &[],
    }
}

/// The roles that a certificate names. An operator's certificate may name several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertifiedRoles(u8);

impl CertifiedRoles {
    /// Reads the roles of `certificate`, without verifying it.
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Self {
        let Ok(certificate) = ParsedCertificate::try_from(certificate) else { return Self(0) };
        let is_named = |role: &Role| {
            ServerName::try_from(dns_name(*role))
                .is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
        };
        Self(ROLES.into_iter().filter(is_named).fold(0, |bits, role| bits | (1 << role as u8)))
    }

    pub(crate) fn contains(self, role: Role) -> bool {
        self.0 & (1 << role as u8) != 0
    }
}
