//! The seeds of a cluster key, and the steps that rotate them (docs/operations/keys.md).
//!
//! Processes that are one step apart accept each other. No step drops a seed, so the newest file reads all data.

use std::iter::once;

use hay_common::random::Random;
use ring::digest::{SHA256, digest};
use ring::hmac;

use crate::limits::RETIRED_SEEDS_MAX;

/// Prefix of the purpose string from which a secret is derived.
const DERIVATION_PREFIX: &str = "haystore derived secret 1: ";

/// The secret of one generation of the cluster key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seed(pub(crate) [u8; 32]);

impl Seed {
    /// Derives a secret for `purpose`, which reveals neither the seed nor other derived secrets.
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        // HMAC-SHA-256 (RFC 2104) produces 32 bytes.
        let tag = hmac::sign(&key, format!("{DERIVATION_PREFIX}{purpose}").as_bytes());
        tag.as_ref().try_into().unwrap_or_default()
    }

    /// Names the seed without revealing it.
    pub fn fingerprint(&self) -> String {
        format!("{:016x}", self.id())
    }

    fn id(&self) -> u64 {
        self.derive("the fingerprint").first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// The first administrator's token under this seed.
    pub fn first_token(&self) -> String {
        format!("hay_{}", hex::encode(self.derive("the first administrator's token")))
    }

    fn first_token_hash(&self) -> [u8; 32] {
        digest(&SHA256, self.first_token().as_bytes()).as_ref().try_into().unwrap_or_default()
    }
}

/// A step of a rotation. Every process restarts between two steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Accepts a new seed.
    Add,
    /// Signs and encrypts with the new seed.
    Activate,
    /// Stops accepting the old seed.
    Retire,
}

impl Step {
    pub fn name(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Activate => "activate",
            Self::Retire => "retire",
        }
    }
}

/// Why a step was refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RotationError {
    #[error("its next step is `{0}`; run that once every process has restarted with this file")]
    OutOfOrder(&'static str),
    #[error("it has been rotated {RETIRED_SEEDS_MAX} times, which is the limit")]
    Full,
}

/// All seeds that a cluster has had. At most one of `previous` and `next` is set.
#[derive(Clone)]
pub struct Seeds {
    /// Oldest first.
    pub(crate) retired: Vec<Seed>,
    pub(crate) previous: Option<Seed>,
    pub(crate) current: Seed,
    pub(crate) next: Option<Seed>,
}

impl Seeds {
    pub(crate) fn new(current: Seed) -> Self {
        Self { retired: Vec::new(), previous: None, current, next: None }
    }

    /// The seed that signs and encrypts.
    pub fn current(&self) -> Seed {
        self.current
    }

    /// The seed that a rotation in progress accepts besides the current one.
    pub fn alternate(&self) -> Option<Seed> {
        self.previous.or(self.next)
    }

    /// The seeds that grant access, starting with the current one.
    pub fn accepted(&self) -> impl Iterator<Item = Seed> {
        once(self.current).chain(self.alternate())
    }

    /// The seeds that stored data may need, starting with the current one. They must not grant access.
    pub fn all(&self) -> impl Iterator<Item = Seed> {
        self.accepted().chain(self.retired.iter().rev().copied())
    }

    /// The cluster's first seed, for values that must never change. It must not grant access.
    pub fn original(&self) -> Seed {
        self.retired.first().copied().or(self.previous).unwrap_or(self.current)
    }

    /// Returns a salt whose lower half names the current seed, for a secret that must outlive rotations.
    pub fn new_salt(&self, random: &dyn Random) -> u128 {
        match self.current == self.original() {
            true => random.u128(),
            false => (random.u128() << 64) | u128::from(self.current.id()),
        }
    }

    /// The seed that was current when `salt` was made.
    pub fn of_salt(&self, salt: u128) -> Seed {
        self.all().find(|seed| seed.id() == salt as u64).unwrap_or_else(|| self.original())
    }

    /// Returns `None` for a key that was never rotated.
    pub fn last_step(&self) -> Option<Step> {
        match (self.previous, self.next) {
            (_, Some(_)) => Some(Step::Add),
            (Some(_), None) => Some(Step::Activate),
            (None, None) => self.retired.first().map(|_| Step::Retire),
        }
    }

    /// The steps of all rotations so far.
    pub fn step_count(&self) -> usize {
        3 * self.retired.len() + 2 * usize::from(self.previous.is_some()) + usize::from(self.next.is_some())
    }

    /// Returns the seeds after `step`. Repeating the last step changes nothing.
    pub fn after(&self, step: Step, random: &dyn Random) -> Result<Self, RotationError> {
        let mut seeds = self.clone();
        match (step, self.previous, self.next) {
            _ if self.last_step() == Some(step) => {}
            (Step::Add, None, None) if self.retired.len() >= RETIRED_SEEDS_MAX => {
                return Err(RotationError::Full);
            }
            (Step::Add, None, None) => random.fill(&mut seeds.next.insert(Seed([0; 32])).0),
            (Step::Activate, _, Some(next)) => {
                (seeds.previous, seeds.current, seeds.next) = (Some(self.current), next, None);
            }
            (Step::Retire, Some(_), _) => seeds.retired.extend(seeds.previous.take()),
            (_, None, None) => return Err(RotationError::OutOfOrder(Step::Add.name())),
            (_, _, Some(_)) => return Err(RotationError::OutOfOrder(Step::Activate.name())),
            (_, Some(_), None) => return Err(RotationError::OutOfOrder(Step::Retire.name())),
        }
        Ok(seeds)
    }

    pub fn first_tokens(&self) -> FirstTokens {
        let accepted = self.accepted().map(|seed| seed.first_token_hash()).collect();
        FirstTokens { stored: self.original().first_token_hash(), accepted }
    }
}

/// The hashes of the first administrator's tokens. The filers know only that of the original seed, and the
/// accepted ones stand for it. So a revocation outlasts rotations, and a restore revives no retired token.
pub struct FirstTokens {
    pub stored: [u8; 32],
    accepted: Vec<[u8; 32]>,
}

impl FirstTokens {
    /// Maps the hash of any bearer token to the hash that the filers look up. Returns `None` for the original
    /// seed's token once that seed is retired.
    pub fn resolve(&self, hash: [u8; 32]) -> Option<[u8; 32]> {
        if self.accepted.contains(&hash) { Some(self.stored) } else { (hash != self.stored).then_some(hash) }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::{ClusterId, NodeId};
    use hay_common::random::SeededRandom;

    use super::*;
    use crate::credential::{ClusterKey, CredentialVerifier};
    use crate::{Peer, Role};

    #[test]
    fn only_unretired_seeds_grant_access_but_all_decrypt() {
        let (random, cluster) = (SeededRandom::shared(1), ClusterId::from_random(1));
        let mut keys = vec![ClusterKey::from_seed(cluster, &[1; 32]).unwrap()];
        for step in [Step::Add, Step::Activate, Step::Retire].repeat(2) {
            let seeds = keys.last().unwrap().seeds().after(step, random.as_ref()).unwrap();
            keys.push(ClusterKey::from_seeds(cluster, seeds).unwrap());
        }
        let peer = Peer { role: Role::Filer, node: NodeId::from_random(1) };
        let accepted_by = [0..=2, 0..=2, 1..=5, 1..=5, 1..=5, 4..=6, 4..=6];
        for (issuer, accepted_by) in keys.iter().zip(accepted_by) {
            let ticket = issuer.cipher("a").encrypt(b"", b"x", random.as_ref());
            let stored = issuer.access_key_cipher().encrypt(b"", b"x", random.as_ref());
            for (at, key) in keys.iter().enumerate() {
                let token = key.seeds().first_tokens().resolve(issuer.seeds().current().first_token_hash());
                let granted = [
                    CredentialVerifier::new(cluster, key.public()).verify(&issuer.mint(peer, 0), 0).is_ok(),
                    key.cipher("a").decrypt(b"", &ticket).is_some(),
                    token == Some(keys[0].seeds().current().first_token_hash()),
                ];
                assert_eq!(granted, [accepted_by.contains(&at); 3], "{at} {accepted_by:?}");
                assert_eq!(
                    key.access_key_cipher().decrypt(b"", &stored).is_some(),
                    at >= *accepted_by.start()
                );
            }
        }
    }
}
