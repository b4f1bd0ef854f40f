//! Reads the fields of a certificate that rustls does not expose.

use std::ops::RangeInclusive;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::time::Time;

/// The validity period, in Unix seconds. `None` if the certificate is malformed.
pub(crate) fn validity_s(certificate: &CertificateDer<'_>) -> Option<RangeInclusive<u64>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let seconds = |time: Time| time.to_unix_duration().as_secs();
    Some(seconds(validity.not_before)..=seconds(validity.not_after))
}

/// Whether a client accepts the certificate for `host`, a DNS name or an IP address without brackets.
pub fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    match (ParsedCertificate::try_from(certificate), ServerName::try_from(host)) {
        (Ok(parsed), Ok(name)) => verify_server_name(&parsed, &name).is_ok(),
        _ => false,
    }
}

/// The DNS names and IP addresses among the certificate's subject alternative names.
pub fn host_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = Certificate::from_der(certificate).ok();
    let extension =
        parsed.and_then(|parsed| parsed.tbs_certificate().get_extension::<SubjectAltName>().ok().flatten());
    let host = |name| match name {
        GeneralName::DnsName(name) => Some(name.to_string()),
        GeneralName::IpAddress(octets) => {
            let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(std::net::IpAddr::from);
            let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(std::net::IpAddr::from);
            v4.or(v6).ok().map(|address| address.to_string())
        }
        _ => None,
    };
    extension.into_iter().flat_map(|(_, names)| names.0).filter_map(host).collect()
}
