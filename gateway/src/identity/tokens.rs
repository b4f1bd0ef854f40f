//! Temporary bearer tokens, each of which acts as the API key it was issued for.
//!
//! ```text
//! hayt_ followed by, in hexadecimal:
//! version (1) │ salt (16) │ cluster (16) │ expiry in ms (8) │ masked (32) │ tag (32)
//!
//! masked = SHA-256 of the key's own token ⊕ HMAC-SHA-256(cluster masking secret, salt)
//! tag    = HMAC-SHA-256(cluster signing secret, all preceding fields)
//! ```
//!
//! There is one algorithm, and no field selects it. The gateway verifies a token locally, and the filer then
//! checks the underlying key. Revoking a key therefore invalidates its temporary tokens with the commit. The
//! mask hides the key's hash from the token's holder.
//!
//! A session token may continue with `-` and a payload in base64url, which the tag also covers.
//!
//! A temporary token cannot create or rotate keys, because a thief could then outlast its expiry.
//!
//! A JWT would let its header select the algorithm. Permissions inside the token would outlive the key. A row per token
//! would need a write and a cleanup. Ed25519 would cost more, and no third party verifies these tokens.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_common::clock::Clock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ClusterId;
use hay_common::random::Random;
use hay_rpc::credential::ClusterKey;
use hay_rpc::rotation::{FirstTokens, Seed};
use ring::hmac::{self, HMAC_SHA256};
use sha2::{Digest, Sha256};

/// Distinguishes a temporary token from an API key.
const PREFIX: &str = "hayt_";
const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
/// Length of the fields that the tag covers.
const SIGNED_BYTES: usize = 1 + SALT_BYTES + 16 + 8 + 32;
const TAG_BYTES: usize = 32;

/// XORs `hash` with the mask for `salt`. This is its own inverse.
pub(crate) fn mask(key: &hmac::Key, hash: [u8; 32], salt: &[u8; SALT_BYTES]) -> [u8; 32] {
    let mask = hmac::sign(key, salt);
    let mut masked = hash;
    masked.iter_mut().zip(mask.as_ref()).for_each(|(byte, mask)| *byte ^= mask);
    masked
}

/// The secrets of one kind of token or URL, under one seed of the cluster key.
pub(crate) struct TokenKeys {
    pub(crate) seed: Seed,
    pub(crate) signing: hmac::Key,
    pub(crate) masking: hmac::Key,
}

impl TokenKeys {
    pub(crate) fn new(seed: Seed, kind: &str) -> Self {
        let secret = |purpose| hmac::Key::new(HMAC_SHA256, &seed.derive(&format!("{purpose} of {kind}")));
        Self { seed, signing: secret("signatures"), masking: secret("masks") }
    }
}

/// The keys that sign, and those that a rotation of the cluster key also accepts.
pub(crate) struct AcceptedKeys {
    pub(crate) current: TokenKeys,
    alternate: Option<Box<TokenKeys>>,
}

impl AcceptedKeys {
    pub(crate) fn new(key: &ClusterKey, kind: &str) -> Self {
        let alternate = key.seeds().alternate().map(|seed| Box::new(TokenKeys::new(seed, kind)));
        Self { current: TokenKeys::new(key.seeds().current(), kind), alternate }
    }

    /// Returns the keys that made `tag`. Each comparison takes constant time.
    pub(crate) fn verify(&self, message: &[u8], tag: &[u8]) -> Option<&TokenKeys> {
        let mut accepted = std::iter::once(&self.current).chain(self.alternate.as_deref());
        accepted.find(|keys| hmac::verify(&keys.signing, message, tag).is_ok())
    }
}

/// The contents of a genuine token.
pub(crate) struct Opened {
    pub(crate) token_hash: [u8; 32],
    pub(crate) expires_ms: u64,
    pub(crate) payload: Vec<u8>,
}

/// Returns the bytes that a token's tag covers, and the tag.
fn decode(encoded: &str) -> Option<(Vec<u8>, [u8; TAG_BYTES])> {
    let (fixed, payload) =
        encoded.split_once('-').filter(|(_, payload)| !payload.is_empty()).unwrap_or((encoded, ""));
    let mut bytes = [0; SIGNED_BYTES + TAG_BYTES];
    hex::decode_to_slice(fixed, &mut bytes).ok()?;
    let (signed, tag) = bytes.split_last_chunk()?;
    Some(([signed, &BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?].concat(), *tag))
}

/// Issues and verifies temporary tokens.
pub(crate) struct Tokens {
    /// The cluster for which tokens are valid.
    audience: ClusterId,
    keys: AcceptedKeys,
    first_tokens: FirstTokens,
}

impl Tokens {
    pub(crate) fn new(key: &ClusterKey) -> Self {
        Self::of_kind(key, "bearer tokens")
    }

    /// Tokens of one kind are invalid as any other. `kind` is a key derivation label, and must never change.
    pub(crate) fn of_kind(key: &ClusterKey, kind: &str) -> Self {
        Self {
            audience: key.cluster(),
            keys: AcceptedKeys::new(key, kind),
            first_tokens: key.seeds().first_tokens(),
        }
    }

    /// Returns the hash by which the filer knows an API key's token, unless it derives from a retired cluster key.
    pub(crate) fn key_hash(&self, token: &str) -> Option<[u8; 32]> {
        self.first_tokens.resolve(Sha256::digest(token.as_bytes()).into())
    }

    /// Returns the seed that a token was issued under. Outside a rotation, this does not verify the token.
    pub(crate) fn seed_of(&self, token: &str) -> Seed {
        let issuer = self.keys.alternate.as_ref().and_then(|_| {
            let (signed, tag) = decode(token.strip_prefix(PREFIX)?)?;
            self.keys.verify(&signed, &tag)
        });
        issuer.unwrap_or(&self.keys.current).seed
    }

    /// Issues a token for the key with the hash `token_hash`.
    pub(crate) fn issue(&self, token_hash: [u8; 32], expires_ms: u64, random: &dyn Random) -> String {
        self.issue_with(token_hash, expires_ms, &[], random)
    }

    pub(crate) fn issue_with(
        &self,
        token_hash: [u8; 32],
        expires_ms: u64,
        payload: &[u8],
        random: &dyn Random,
    ) -> String {
        let mut salt = [0; SALT_BYTES];
        random.fill(&mut salt);
        let mut token = Vec::with_capacity(SIGNED_BYTES + TAG_BYTES);
        token.push(VERSION);
        token.extend(salt);
        token.extend(self.audience.as_bytes());
        token.extend(expires_ms.to_be_bytes());
        token.extend(mask(&self.keys.current.masking, token_hash, &salt));
        let tag = hmac::sign(&self.keys.current.signing, &[&token, payload].concat());
        token.extend(tag.as_ref());
        let separator = if payload.is_empty() { "" } else { "-" };
        format!("{PREFIX}{}{separator}{}", hex::encode(token), BASE64_URL_SAFE_NO_PAD.encode(payload))
    }

    /// Verifies a temporary token. Returns its key's hash and its expiry in Unix milliseconds, or `None` if
    /// it is not a temporary token.
    ///
    /// # Errors
    /// Returns `unauthenticated` if the token is forged, expired or from another cluster.
    pub(crate) fn verify(&self, token: &str, clock: &dyn Clock) -> Result<Option<([u8; 32], u64)>, Failure> {
        match self.open(token)?.map(|opened| (opened.token_hash, opened.expires_ms)) {
            Some((_, expires_ms)) if clock.wall_ms() >= expires_ms => Err(Failure::new(
                ErrorCode::Unauthenticated,
                "the bearer token has expired; request a new one",
            )),
            opened => Ok(opened),
        }
    }

    /// Like [`Tokens::verify`], but leaves the expiry to the caller.
    pub(crate) fn open(&self, token: &str) -> Result<Option<Opened>, Failure> {
        let Some(encoded) = token.strip_prefix(PREFIX) else { return Ok(None) };
        let unauthenticated = |reason: &str| Failure::new(ErrorCode::Unauthenticated, reason);
        let unknown = || unauthenticated("the bearer token was not issued by this cluster");
        let (mut signed, tag) = decode(encoded).ok_or_else(unknown)?;
        let keys = self.keys.verify(&signed, &tag).ok_or_else(unknown)?;
        let payload = signed.split_off(SIGNED_BYTES);
        let (cluster, expires_ms, token_hash) = Self::read(keys, &signed).ok_or_else(unknown)?;
        if cluster != self.audience {
            return Err(unauthenticated("the bearer token is for another cluster"));
        }
        Ok(Some(Opened { token_hash, expires_ms, payload }))
    }

    fn read(keys: &TokenKeys, signed: &[u8]) -> Option<(ClusterId, u64, [u8; 32])> {
        let (&VERSION, rest) = signed.split_first()? else { return None };
        let (salt, rest) = rest.split_first_chunk::<SALT_BYTES>()?;
        let (cluster, rest) = rest.split_first_chunk::<16>()?;
        let (expires, rest) = rest.split_first_chunk::<8>()?;
        let masked = rest.try_into().ok()?;
        Some((
            ClusterId::from_slice(cluster)?,
            u64::from_be_bytes(*expires),
            mask(&keys.masking, masked, salt),
        ))
    }
}
