//! Short-lived credentials that authenticate a role between processes, signed with the cluster key.
//!
//! Token layout, big endian, with sizes in bytes: version (1, always 2) · [protocol number](super::protocol) (2)
//! · role (1) · cluster (16) · node (16) · expiry in wall-clock ms (8) · Ed25519 signature over a fixed prefix and
//! all preceding fields (64). Later releases must keep the first two fields, so that each can name the other's number.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, NodeId};

use super::cluster_key::SIGNATURE_BYTES;
pub use super::cluster_key::{ClusterKey, KeyFileError, PublicKey};
use super::protocol::{self, Protocol, UPGRADE_STEP};
use super::token_cache::TokenCache;
use super::{Peer, Role};
use crate::limits::{CLOCK_SKEW_MAX, CREDENTIAL_TTL};

const SIGNATURE_PREFIX: &[u8] = b"haystore credential 1\0";
const VERSION: u8 = 2;
/// The version of the tokens without a protocol number.
const VERSION_UNNUMBERED: u8 = 1;
const BODY_BYTES: usize = 1 + 2 + 1 + 16 + 16 + 8;
const TOKEN_BYTES: usize = BODY_BYTES + SIGNATURE_BYTES;

/// Why a credential was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error("the call has no cluster credential")]
    Missing,
    #[error("the caller has {0}, and this server has {own}; {UPGRADE_STEP}", own = Protocol::OWN)]
    OtherProtocol(Protocol),
    #[error("the cluster credential is malformed; check that both servers run compatible versions of hay")]
    Malformed,
    /// Not signed by the cluster's key.
    #[error(
        "the cluster credential is not signed by this cluster's key; give both servers the same --cluster-key file"
    )]
    Forged,
    /// Signed for another cluster.
    #[error(
        "the cluster credential belongs to another cluster; give both servers the same --cluster-key file"
    )]
    OtherCluster,
    #[error(
        "the cluster credential has expired; synchronise the clocks of both machines (maximum skew: two hours)"
    )]
    Expired,
    /// Issued by a clock that is too far ahead.
    #[error(
        "the cluster credential was issued in the future; synchronise the clocks of both machines (maximum skew: two hours)"
    )]
    TooEarly,
    #[error("the caller's TLS certificate is not for the {0} role; give it a certificate for that role")]
    RoleNotCertified(Role),
}

impl From<CredentialError> for Failure {
    fn from(error: CredentialError) -> Self {
        Self::new(ErrorCode::CredentialRefused, error.to_string())
    }
}

impl ClusterKey {
    /// Issues a credential for `peer` that is valid for [`CREDENTIAL_TTL`] from `now_ms`.
    pub fn mint(&self, peer: Peer, now_ms: u64) -> Vec<u8> {
        let expires_ms = now_ms.saturating_add(CREDENTIAL_TTL.as_millis() as u64);
        let mut token = Vec::with_capacity(TOKEN_BYTES);
        token.push(VERSION);
        token.extend(protocol::NUMBER.to_be_bytes());
        token.push(role_byte(peer.role));
        token.extend(self.cluster().as_bytes());
        token.extend(peer.node.as_bytes());
        token.extend(expires_ms.to_be_bytes());
        let signature = self.sign([SIGNATURE_PREFIX, &token]);
        token.extend(signature);
        token
    }
}

/// The contents of a token whose signature has been verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Credential {
    peer: Peer,
    cluster: ClusterId,
    expires_ms: u64,
}

impl Credential {
    /// Returns the holder if the credential is valid at wall-clock time `now_ms`. The issuer's clock may
    /// differ by up to [`CLOCK_SKEW_MAX`], so that a wrong clock does not stop the cluster.
    pub(crate) fn holder(&self, now_ms: u64) -> Result<Peer, CredentialError> {
        let (skew_ms, ttl_ms) = (CLOCK_SKEW_MAX.as_millis() as u64, CREDENTIAL_TTL.as_millis() as u64);
        if now_ms >= self.expires_ms.saturating_add(skew_ms) {
            return Err(CredentialError::Expired);
        }
        // Otherwise a credential from a clock far ahead would stay valid that much longer.
        if self.expires_ms > now_ms.saturating_add(ttl_ms).saturating_add(skew_ms) {
            return Err(CredentialError::TooEarly);
        }
        Ok(self.peer)
    }
}

/// Verifies the credentials of one cluster.
pub struct CredentialVerifier {
    cluster: ClusterId,
    public: PublicKey,
    cache: TokenCache<Credential>,
}

impl CredentialVerifier {
    /// Creates a verifier for `cluster`, whose public key is `public`.
    pub fn new(cluster: ClusterId, public: PublicKey) -> Self {
        Self { cluster, public, cache: TokenCache::default() }
    }

    /// Verifies `token` at wall-clock time `now_ms` and returns its holder.
    pub fn verify(&self, token: &[u8], now_ms: u64) -> Result<Peer, CredentialError> {
        self.verify_signature(token)?.holder(now_ms)
    }

    /// Checks the signature and cluster of `token`, but not its expiry.
    pub(crate) fn verify_signature(&self, token: &[u8]) -> Result<Arc<Credential>, CredentialError> {
        let credential = self.cache.get(token, |token| self.decode(token))?;
        if credential.cluster != self.cluster { Err(CredentialError::OtherCluster) } else { Ok(credential) }
    }

    fn decode(&self, token: &[u8]) -> Result<Credential, CredentialError> {
        let protocol = protocol_of(token).ok_or(CredentialError::Malformed)?;
        if protocol != Protocol::OWN {
            return Err(CredentialError::OtherProtocol(protocol));
        }
        let credential = parse(token).ok_or(CredentialError::Malformed)?;
        let (body, signature) = token.split_at_checked(BODY_BYTES).ok_or(CredentialError::Malformed)?;
        if !self.public.verify_signature([SIGNATURE_PREFIX, body], signature) {
            return Err(CredentialError::Forged);
        }
        Ok(credential)
    }
}

fn protocol_of(token: &[u8]) -> Option<Protocol> {
    match *token {
        [VERSION_UNNUMBERED, ..] => Some(Protocol::Unnumbered),
        [VERSION, high, low, ..] => Some(Protocol::Number(u16::from_be_bytes([high, low]))),
        _ => None,
    }
}

fn parse(token: &[u8]) -> Option<Credential> {
    if token.len() != TOKEN_BYTES {
        return None;
    }
    let (_version_and_protocol, rest) = token.split_first_chunk::<3>()?;
    let (&role, rest) = rest.split_first()?;
    let (cluster, rest) = rest.split_first_chunk::<16>()?;
    let (node, rest) = rest.split_first_chunk::<16>()?;
    let (expires, _) = rest.split_first_chunk::<8>()?;
    Some(Credential {
        peer: Peer { role: role_of(role)?, node: NodeId::from_slice(node)? },
        cluster: ClusterId::from_slice(cluster)?,
        expires_ms: u64::from_be_bytes(*expires),
    })
}

/// These numbers are part of the token format and must never change.
fn role_byte(role: Role) -> u8 {
    match role {
        Role::Master => 1,
        Role::VolumeServer => 2,
        Role::Filer => 3,
        Role::Gateway => 4,
        Role::Admin => 5,
    }
}

fn role_of(byte: u8) -> Option<Role> {
    match byte {
        1 => Some(Role::Master),
        2 => Some(Role::VolumeServer),
        3 => Some(Role::Filer),
        4 => Some(Role::Gateway),
        5 => Some(Role::Admin),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn key(seed: u8) -> ClusterKey {
        ClusterKey::from_seed(ClusterId::from_random(77), &[seed; 32]).unwrap()
    }

    fn peer(role: Role) -> Peer {
        Peer { role, node: NodeId::from_random(5) }
    }

    #[test]
    fn credential_identifies_role_until_expiry() {
        let key = key(1);
        let verifier = CredentialVerifier::new(key.cluster(), key.public());
        let ttl_ms = (CREDENTIAL_TTL + CLOCK_SKEW_MAX).as_millis() as u64;
        for role in [Role::Master, Role::VolumeServer, Role::Filer, Role::Gateway, Role::Admin] {
            let token = key.mint(peer(role), NOW_MS);
            assert_eq!(verifier.verify(&token, NOW_MS), Ok(peer(role)));
            assert_eq!(verifier.verify(&token, NOW_MS + ttl_ms - 1), Ok(peer(role)));
            // Expiry is also checked when the token is cached.
            assert_eq!(verifier.verify(&token, NOW_MS + ttl_ms), Err(CredentialError::Expired));
        }
    }

    #[test]
    fn credential_from_future_is_rejected() {
        let key = key(1);
        let verifier = CredentialVerifier::new(key.cluster(), key.public());
        let skew_ms = CLOCK_SKEW_MAX.as_millis() as u64;
        let ahead = key.mint(peer(Role::Gateway), NOW_MS + skew_ms);
        assert_eq!(verifier.verify(&ahead, NOW_MS), Ok(peer(Role::Gateway)));
        let too_far = key.mint(peer(Role::Gateway), NOW_MS + skew_ms + 1);
        assert_eq!(verifier.verify(&too_far, NOW_MS), Err(CredentialError::TooEarly));
        let far_future = key.mint(peer(Role::Gateway), u64::MAX);
        assert_eq!(verifier.verify(&far_future, NOW_MS), Err(CredentialError::TooEarly));
    }

    #[test]
    fn tampered_token_is_rejected() {
        let key = key(1);
        let verifier = CredentialVerifier::new(key.cluster(), key.public());
        let token = key.mint(peer(Role::Filer), NOW_MS);
        for bit in 0..token.len() * 8 {
            let mut changed = token.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(verifier.verify(&changed, NOW_MS).is_err(), "bit {bit}");
        }
        for length in 0..token.len() {
            assert_eq!(
                verifier.verify(&token[..length], NOW_MS),
                Err(CredentialError::Malformed),
                "truncated at {length}"
            );
        }
    }

    #[test]
    fn wrong_key_or_cluster_is_rejected() {
        let (ours, theirs) = (key(1), key(2));
        let verifier = CredentialVerifier::new(ours.cluster(), ours.public());
        assert_eq!(
            verifier.verify(&theirs.mint(peer(Role::Admin), NOW_MS), NOW_MS),
            Err(CredentialError::Forged)
        );
        let other_cluster = ClusterKey::from_seed(ClusterId::from_random(78), &[1; 32]).unwrap();
        let token = other_cluster.mint(peer(Role::Admin), NOW_MS);
        assert_eq!(verifier.verify(&token, NOW_MS), Err(CredentialError::OtherCluster));
    }

    #[test]
    fn other_protocol_is_refused_with_both_numbers() {
        let key = key(1);
        let verifier = CredentialVerifier::new(key.cluster(), key.public());
        let own = key.mint(peer(Role::Filer), NOW_MS);
        for (head, named) in [(&[1][..], "no protocol number"), (&[2, 0, 7][..], "protocol number 7")] {
            let body = [head, &own[3..BODY_BYTES]].concat();
            let token = [&body[..], &key.sign([SIGNATURE_PREFIX, &body])[..]].concat();
            let message = verifier.verify(&token, NOW_MS).unwrap_err().to_string();
            for part in [named, "this server has protocol number 1", "stop all servers"] {
                assert!(message.contains(part), "{part}: {message}");
            }
        }
    }

    #[test]
    fn credential_golden_bytes() {
        let key = key(9);
        let token = key.mint(peer(Role::Gateway), 0x0102_0304_0506);
        let body = format!(
            "02000104{}{}{:016x}",
            key.cluster().0.simple(),
            peer(Role::Gateway).node.0.simple(),
            0x0102_0304_0506u64 + 300_000
        );
        assert_eq!(hex::encode(&token[..BODY_BYTES]), body);
        assert_eq!(token.len(), 108);
    }
}
