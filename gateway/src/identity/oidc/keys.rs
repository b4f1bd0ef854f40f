//! An issuer's public keys, and signature verification.
//!
//! Each key has one algorithm, determined by the key itself. A token's header must name that algorithm, so a
//! token cannot choose how it is verified. Shared secrets and unsigned tokens are not supported.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{
    self, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

use crate::limits::{OIDC_KEYS_MAX, OIDC_KEYS_TRIED_MAX, OIDC_RSA_MODULUS_BYTES};

/// What a key must be to verify tokens, for error messages.
pub(super) const USABLE_KEY: &str =
    "a key needs an algorithm of --oidc-algorithms and, for RSA, 2048 to 8192 bits";

/// A signature algorithm, as named in RFC 7518 and RFC 8037.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// RSA with PKCS #1 v1.5 and SHA-256.
    Rs256,
    /// RSA with PSS and SHA-256.
    Ps256,
    /// ECDSA with P-256 and SHA-256.
    Es256,
    /// ECDSA with P-384 and SHA-384.
    Es384,
    /// Ed25519.
    EdDsa,
}

impl Algorithm {
    /// All supported algorithms.
    pub const ALL: [Self; 5] = [Self::Rs256, Self::Ps256, Self::Es256, Self::Es384, Self::EdDsa];

    /// The `alg` value in token headers and keys.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Ps256 => "PS256",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::EdDsa => "EdDSA",
        }
    }
}

/// The name is not a supported algorithm.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected RS256, PS256, ES256, ES384 or EdDSA")]
pub struct ParseAlgorithmError;

impl FromStr for Algorithm {
    type Err = ParseAlgorithmError;

    fn from_str(name: &str) -> Result<Self, ParseAlgorithmError> {
        Self::ALL.into_iter().find(|known| known.name() == name).ok_or(ParseAlgorithmError)
    }
}

/// A public key that verifies signatures.
struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    public: PublicKey,
}

enum PublicKey {
    Rsa(&'static RsaParameters, RsaPublicKeyComponents<Vec<u8>>),
    Other(UnparsedPublicKey<Vec<u8>>),
}

/// A JSON Web Key (RFC 7517).
#[derive(Deserialize)]
struct JsonWebKey {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

/// Decodes a key's field. Some issuers pad it or use the standard alphabet, contrary to RFC 7518.
fn bytes(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

/// Decodes a big-endian integer without its leading zeros. Some issuers add one as a sign byte.
fn integer(text: &str) -> Option<Vec<u8>> {
    Some(bytes(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Decodes a curve coordinate to exactly `width` bytes. Some issuers encode it like an integer.
fn coordinate(text: &str, width: usize) -> Option<Vec<u8>> {
    let digits = integer(text)?;
    Some([vec![0; width.checked_sub(digits.len())?], digits].concat())
}

impl JsonWebKey {
    /// Returns the key's algorithm. An RSA key can use two, and defaults to RS256.
    fn algorithm(&self) -> Option<Algorithm> {
        let by_type = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", None) if self.alg.as_deref() == Some(Algorithm::Ps256.name()) => Algorithm::Ps256,
            ("RSA", None) => Algorithm::Rs256,
            ("EC", Some("P-256")) => Algorithm::Es256,
            ("EC", Some("P-384")) => Algorithm::Es384,
            ("OKP", Some("Ed25519")) => Algorithm::EdDsa,
            _ => return None,
        };
        let is_mismatch = self.alg.as_deref().is_some_and(|alg| alg != by_type.name());
        // Some issuers list the private key's operation on the public key.
        let is_signing = |op: &String| op == "verify" || op == "sign";
        let signs = self.usage.as_deref().is_none_or(|usage| usage == "sig")
            && self.key_ops.as_ref().is_none_or(|ops| ops.iter().any(is_signing));
        (signs && !is_mismatch).then_some(by_type)
    }

    fn key(self, accepted: &[Algorithm]) -> Option<Key> {
        let algorithm = self.algorithm().filter(|algorithm| accepted.contains(algorithm))?;
        let rsa = |scheme| {
            let (n, e) = (integer(self.n.as_ref()?)?, integer(self.e.as_ref()?)?);
            OIDC_RSA_MODULUS_BYTES
                .contains(&n.len())
                .then_some(PublicKey::Rsa(scheme, RsaPublicKeyComponents { n, e }))
        };
        let other = |scheme: &'static dyn VerificationAlgorithm, key| {
            Some(PublicKey::Other(UnparsedPublicKey::new(scheme, key)))
        };
        // An uncompressed point: the byte 4, then both coordinates.
        let point = |width| {
            Some(
                [vec![4], coordinate(self.x.as_ref()?, width)?, coordinate(self.y.as_ref()?, width)?]
                    .concat(),
            )
        };
        let public = match algorithm {
            Algorithm::Rs256 => rsa(&RSA_PKCS1_2048_8192_SHA256),
            Algorithm::Ps256 => rsa(&RSA_PSS_2048_8192_SHA256),
            Algorithm::Es256 => other(&signature::ECDSA_P256_SHA256_FIXED, point(32)?),
            Algorithm::Es384 => other(&signature::ECDSA_P384_SHA384_FIXED, point(48)?),
            Algorithm::EdDsa => other(&signature::ED25519, bytes(self.x.as_ref()?)?),
        }?;
        Some(Key { id: self.kid, algorithm, public })
    }
}

/// An issuer's usable keys.
pub(super) struct KeySet(Vec<Key>);

impl KeySet {
    /// Keeps the usable keys in `published` whose algorithm is in `accepted`, and ignores the others.
    pub fn new(published: Vec<Value>, accepted: &[Algorithm]) -> Self {
        let read = |value| serde_json::from_value::<JsonWebKey>(value).ok()?.key(accepted);
        Self(published.into_iter().take(OIDC_KEYS_MAX).filter_map(read).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key has this ID.
    pub fn has(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id.as_deref() == Some(id))
    }

    /// Verifies a signature with the key that has this ID and algorithm. An issuer with one key need not name it.
    pub fn verify_signature(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let may_have_id = |key: &Key| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        self.0
            .iter()
            .filter(|key| may_have_id(key) && key.algorithm == algorithm)
            .take(OIDC_KEYS_TRIED_MAX)
            .any(|key| {
                let verified = match &key.public {
                    PublicKey::Rsa(scheme, key) => key.verify(scheme, message, signature),
                    PublicKey::Other(key) => key.verify(message, signature),
                };
                verified.is_ok()
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinate_is_padded_to_the_curve_width() {
        let decoded = |bytes: &[u8]| coordinate(&BASE64_URL_SAFE_NO_PAD.encode(bytes), 3);
        for bytes in [&[1, 2][..], &[0, 1, 2], &[0, 0, 1, 2]] {
            assert_eq!(decoded(bytes), Some(vec![0, 1, 2]));
        }
        assert_eq!(decoded(&[1, 2, 3, 4]), None);
    }
}
