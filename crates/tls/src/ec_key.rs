//! Completes ECDSA keys that lack their public part.
//!
//! RFC 5915 makes that part optional, and Java omits it. ring requires it, and checks it against the private
//! part, so it is safe to take it from the certificate.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Encode, Tag, TagNumber, Tagged};

const PUBLIC_KEY_TAG: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(1) };

/// Returns `key` with the public key of the chain's first certificate, if it is an ECDSA key without one. The
/// result loads only if the two match.
pub fn complete_ec_key(
    key: &PrivateKeyDer<'_>,
    chain: &[CertificateDer<'_>],
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        // The fields are the version, the algorithm and the key.
        PrivateKeyDer::Pkcs8(_) => sequence(key.secret_der())?.get(2)?.value(),
        _ => key.secret_der(),
    };
    // The fields are the version, the private key, and optionally the curve and the public key.
    let fields = sequence(sec1)?;
    let (version, private) = (*fields.first()?, *fields.get(1)?);
    let fits_p256_or_p384 = private.tag() == Tag::OctetString && matches!(private.value().len(), 32 | 48);
    if !fits_p256_or_p384 || fields.last()?.tag() == PUBLIC_KEY_TAG {
        return None;
    }
    let leaf: &CertificateDer<'_> = chain.first()?;
    let certificate = Certificate::from_der(leaf).ok()?;
    let public = certificate.tbs_certificate().subject_public_key_info().subject_public_key.to_der().ok()?;
    let completed = [version, private, AnyRef::new(PUBLIC_KEY_TAG, &public).ok()?].to_der().ok()?;
    Some(PrivateKeyDer::Sec1(completed.into()))
}

fn sequence(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    Vec::from_der(der).ok()
}
