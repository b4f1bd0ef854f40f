//! Recognises TLS failures that a retry cannot cure, and says what to change.

use std::error::Error;
use std::io;
use std::iter::successors;

use hay_common::date::rfc3339;
use hay_tls::HTTPS_REQUIRED_HEADER;
use reqwest::Response;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

/// Names of a server's certificate that an error message lists.
const NAMES_SHOWN_MAX: usize = 8;

pub(super) const USE_HTTPS: &str = "it serves HTTPS, not plain HTTP; use https:// in the address";

/// Whether a gateway's HTTPS port sent this response to a plain HTTP request.
pub(super) fn requires_https(response: &Response) -> bool {
    response.url().scheme() == "http" && response.headers().contains_key(HTTPS_REQUIRED_HEADER)
}

/// Explains a refused handshake. Returns `None` for other errors, including a broken connection.
pub(super) fn handshake_failure(error: &reqwest::Error) -> Option<String> {
    if !error.is_connect() {
        return None;
    }
    let first: &(dyn Error + 'static) = error;
    // `source` skips the error that an `io::Error` wraps.
    let mut causes = successors(Some(first), |&cause| match cause.downcast_ref::<io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => cause.source(),
    });
    Some(match causes.find_map(|cause| cause.downcast_ref::<rustls::Error>())? {
        rustls::Error::InvalidMessage(_) => {
            "it does not serve HTTPS; use http:// in the address, or start the server with --https or --tls-cert"
                .to_owned()
        }
        rustls::Error::InvalidCertificate(error) => certificate_failure(error),
        // A proxy sends this alert for temporary trouble.
        rustls::Error::AlertReceived(rustls::AlertDescription::InternalError) => return None,
        other => format!("the TLS handshake failed ({other})"),
    })
}

fn certificate_failure(error: &CertificateError) -> String {
    let date = |time: &UnixTime| rfc3339(time.as_secs().saturating_mul(1000));
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("its certificate expired at {}; renew it on the server", date(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("its certificate is not valid before {}; check this machine's clock", date(not_before))
        }
        CertificateError::NotValidForNameContext { expected, presented } if presented.is_empty() => format!(
            "its certificate names no host; issue one whose subjectAltName includes {}",
            expected.to_str()
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = presented.iter().take(NAMES_SHOWN_MAX).map(|name| name.escape_debug().to_string());
            format!(
                "its certificate is for {}, not for {}; use a matching host name in the address",
                names.collect::<Vec<_>>().join(", "),
                expected.to_str()
            )
        }
        other => {
            let cause = match other {
                CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                    "unknown issuer".to_owned()
                }
                // rustls has no variant for this, and does not export the type of the inner error.
                _ if other.to_string().contains("CaUsedAsEndEntity") => "self-signed".to_owned(),
                _ => other.to_string(),
            };
            format!(
                "its certificate is not trusted ({cause}); pass the CA's certificate, or the server's own, with \
                 --ca-file or HAY_CA_FILE, or use a current credentials file"
            )
        }
    }
}
