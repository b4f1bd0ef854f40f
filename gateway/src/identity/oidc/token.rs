//! Parses and validates JSON Web Tokens (RFC 7519). Does no I/O.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_rpc::credential::ClusterKey;
use ring::hmac;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::keys::{Algorithm, KeySet};
use crate::identity::tokens::AcceptedKeys;
use crate::limits::{OIDC_ASSUMED_LIFETIME, OIDC_LEEWAY};

/// The reason for refusing an expired token.
pub(crate) const EXPIRED: &str = "it has expired; request a new one";

/// Whether a bearer token looks like a JWT. The cluster's own tokens never contain a dot.
pub(super) fn looks_like_jwt(token: &str) -> bool {
    token.contains('.')
}

/// The JWT header.
#[derive(Deserialize)]
struct JwtHeader {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    /// Extensions that the reader must understand. None is supported.
    crit: Option<Value>,
}

/// The `aud` claim: one audience or several.
#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

/// A token's claims. Times are Unix seconds, and may be fractional.
#[derive(Deserialize)]
pub(super) struct Claims {
    pub iss: String,
    pub sub: String,
    aud: Audience,
    exp: f64,
    nbf: Option<f64>,
    iat: Option<f64>,
    /// Marks a security event token, such as a logout (RFC 8417). Not all issuers indicate that in `typ`.
    events: Option<Value>,
}

/// A parsed token that has not been verified yet.
pub(super) struct Jwt<'t> {
    /// ID of the signing key.
    pub key: Option<String>,
    pub claims: Claims,
    /// All claims, for the rules.
    pub document: Value,
    /// `None` for a token that a gateway has signed.
    algorithm: Option<Algorithm>,
    message: &'t [u8],
    signature: Vec<u8>,
}

pub(super) fn decoded<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// `typ` is a media type, so it ignores case and may omit `application/` (RFC 7515, section 4.1.9).
fn is_access_type(typ: &str) -> bool {
    let typ = typ.to_ascii_lowercase();
    matches!(typ.strip_prefix("application/").unwrap_or(&typ), "jwt" | "at+jwt")
}

fn ms(seconds: f64) -> u64 {
    // The cast saturates at the bounds of `u64`.
    (seconds * 1_000.0) as u64
}

impl<'t> Jwt<'t> {
    /// Parses a token.
    ///
    /// # Errors
    /// Returns the reason why the token is malformed or unsupported.
    pub fn read(token: &'t str) -> Result<Self, &'static str> {
        let malformed = "it is not a JWT, or lacks one of iss, sub, aud and exp";
        let (message, signature) = token.rsplit_once('.').ok_or(malformed)?;
        let (head, claims) = message.split_once('.').ok_or(malformed)?;
        let JwtHeader { alg, kid, typ, crit } = decoded(head).ok_or(malformed)?;
        let algorithm = (head != own_head())
            .then(|| alg.parse())
            .transpose()
            .map_err(|_| "its signature algorithm is not supported")?;
        // Other kinds of token, such as logout tokens, have the same signing key and audience.
        if !typ.as_deref().is_none_or(is_access_type) {
            return Err("its `typ` is neither JWT nor at+jwt");
        }
        if crit.is_some() {
            return Err("it requires extensions (`crit`), which are not supported");
        }
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| malformed)?;
        let document = decoded(claims).ok_or(malformed)?;
        let claims: Claims = decoded(claims).ok_or(malformed)?;
        if claims.events.is_some() {
            return Err("it is a security event token, which grants no access");
        }
        Ok(Self { key: kid, claims, document, algorithm, message: message.as_bytes(), signature })
    }

    /// Whether one of `keys` signed the token.
    pub fn is_signed_by(&self, keys: &KeySet) -> bool {
        self.algorithm.is_some_and(|algorithm| {
            keys.verify_signature(self.key.as_deref(), algorithm, self.message, &self.signature)
        })
    }

    /// Whether the token claims to come from [`OwnTokens`].
    pub fn is_own(&self) -> bool {
        self.algorithm.is_none()
    }

    /// Orders the tokens of a subject. Without `iat`, the other times have the same order.
    pub fn issued_ms(&self) -> u64 {
        ms(self
            .claims
            .iat
            .or(self.claims.nbf)
            .unwrap_or(self.claims.exp - OIDC_ASSUMED_LIFETIME.as_secs_f64()))
    }

    /// Checks that the token is currently valid for one of `audiences`, and returns its expiry in Unix
    /// milliseconds.
    ///
    /// # Errors
    /// Returns the reason why it is not valid.
    pub fn expires_ms(&self, audiences: &[String], now_ms: u64) -> Result<u64, &'static str> {
        let Claims { aud, exp, nbf, iat, .. } = &self.claims;
        let is_for = |name: &String| audiences.contains(name);
        let is_for_us = match aud {
            Audience::One(name) => is_for(name),
            Audience::Several(names) => names.iter().any(is_for),
        };
        let leeway = OIDC_LEEWAY.as_millis() as u64;
        let expires_ms = ms(*exp).saturating_add(leeway);
        let valid_from_ms = [nbf, iat].into_iter().flatten().map(|at| ms(*at)).max().unwrap_or_default();
        if !is_for_us {
            return Err("it is for another audience");
        }
        if expires_ms <= now_ms {
            return Err(EXPIRED);
        }
        if valid_from_ms > now_ms.saturating_add(leeway) {
            return Err("it is not valid yet; check the clocks of its issuer and of this gateway");
        }
        Ok(expires_ms)
    }
}

fn own_head() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","kid":"haystore"}"#)
}

/// Signs the claims of a sign-in when the issuer has supplied no ID token with all of them.
pub(super) struct OwnTokens(AcceptedKeys);

impl OwnTokens {
    pub fn new(key: &ClusterKey) -> Self {
        // This key derivation label must never change.
        Self(AcceptedKeys::new(key, "tokens of single sign-on"))
    }

    pub fn sign(&self, claims: &Value) -> String {
        let message = format!("{}.{}", own_head(), BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()));
        let tag = hmac::sign(&self.0.current.signing, message.as_bytes());
        format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(tag))
    }

    pub fn has_signed(&self, jwt: &Jwt<'_>) -> bool {
        self.0.verify(jwt.message, &jwt.signature).is_some()
    }
}
