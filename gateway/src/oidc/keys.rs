//! The keys of an issuer, and what they have signed.
//!
//! A key has one algorithm, which follows from the key itself. So no token chooses by which rules it is verified: what its header names has to be that one.
//! Secrets that both sides share, and tokens without a signature, are no algorithms here.

use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{
    self, RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256, RsaParameters, RsaPublicKeyComponents,
    UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;

use crate::limits::OIDC_KEYS_MAX;

/// How an issuer signs, by its names in RFC 7518 and RFC 8037.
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
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Rs256, Self::Ps256, Self::Es256, Self::Es384, Self::EdDsa];

    /// Its name in headers and keys.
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

/// A name of no algorithm that is known here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it is one of RS256, PS256, ES256, ES384 and EdDSA")]
pub struct ParseAlgorithmError;

impl FromStr for Algorithm {
    type Err = ParseAlgorithmError;

    fn from_str(name: &str) -> Result<Self, ParseAlgorithmError> {
        Self::ALL.into_iter().find(|known| known.name() == name).ok_or(ParseAlgorithmError)
    }
}

/// A public key that verifies signatures.
struct Key {
    id: String,
    algorithm: Algorithm,
    public: Public,
}

enum Public {
    Rsa(&'static RsaParameters, RsaPublicKeyComponents<Vec<u8>>),
    Other(UnparsedPublicKey<Vec<u8>>),
}

/// A key as the issuer tells it (RFC 7517).
#[derive(Deserialize)]
struct Told {
    kty: String,
    kid: String,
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

impl Told {
    /// The algorithm that the key is for. An RSA key may be for two, and is for the usual one where it does not say.
    fn algorithm(&self) -> Option<Algorithm> {
        let by_type = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", None) if self.alg.as_deref() == Some(Algorithm::Ps256.name()) => Algorithm::Ps256,
            ("RSA", None) => Algorithm::Rs256,
            ("EC", Some("P-256")) => Algorithm::Es256,
            ("EC", Some("P-384")) => Algorithm::Es384,
            ("OKP", Some("Ed25519")) => Algorithm::EdDsa,
            _ => return None,
        };
        let says_another = self.alg.as_deref().is_some_and(|alg| alg != by_type.name());
        // Some tell of the public key what the private one does.
        let is_signing = |op: &String| op == "verify" || op == "sign";
        let signs = self.usage.as_deref().is_none_or(|usage| usage == "sig")
            && self.key_ops.as_ref().is_none_or(|ops| ops.iter().any(is_signing));
        (signs && !says_another).then_some(by_type)
    }

    fn key(self, taken: &[Algorithm]) -> Option<Key> {
        let algorithm = self.algorithm().filter(|algorithm| taken.contains(algorithm))?;
        let bytes = |text: &Option<String>| BASE64_URL_SAFE_NO_PAD.decode(text.as_ref()?).ok();
        let rsa = |how| {
            let (n, e) = (bytes(&self.n)?, bytes(&self.e)?);
            Some(Public::Rsa(how, RsaPublicKeyComponents { n, e }))
        };
        let other = |how: &'static dyn VerificationAlgorithm, key| {
            Some(Public::Other(UnparsedPublicKey::new(how, key)))
        };
        // Both coordinates, after the byte that says so.
        let point = || Some([[4].as_slice(), &bytes(&self.x)?, &bytes(&self.y)?].concat());
        let public = match algorithm {
            Algorithm::Rs256 => rsa(&RSA_PKCS1_2048_8192_SHA256),
            Algorithm::Ps256 => rsa(&RSA_PSS_2048_8192_SHA256),
            Algorithm::Es256 => other(&signature::ECDSA_P256_SHA256_FIXED, point()?),
            Algorithm::Es384 => other(&signature::ECDSA_P384_SHA384_FIXED, point()?),
            Algorithm::EdDsa => other(&signature::ED25519, bytes(&self.x)?),
        }?;
        Some(Key { id: self.kid, algorithm, public })
    }
}

/// The keys of an issuer.
pub(super) struct KeySet(Vec<Key>);

impl KeySet {
    /// Those among `told` that can be used, and whose algorithm is `taken`. What else an issuer has is none of a gateway's business.
    pub fn of(told: Vec<Value>, taken: &[Algorithm]) -> Self {
        let read = |value| serde_json::from_value::<Told>(value).ok()?.key(taken);
        Self(told.into_iter().take(OIDC_KEYS_MAX).filter_map(read).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them is called so.
    pub fn has(&self, id: &str) -> bool {
        self.0.iter().any(|key| key.id == id)
    }

    /// Whether the key of that name and algorithm has signed the message.
    pub fn have_signed(&self, (id, algorithm): (&str, Algorithm), message: &[u8], signature: &[u8]) -> bool {
        self.0.iter().filter(|key| key.id == id && key.algorithm == algorithm).any(|key| {
            let verified = match &key.public {
                Public::Rsa(how, key) => key.verify(how, message, signature),
                Public::Other(key) => key.verify(message, signature),
            };
            verified.is_ok()
        })
    }
}
