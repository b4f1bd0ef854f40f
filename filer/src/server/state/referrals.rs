//! The tokens whose reads a follower has recently referred to the leader.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hay_namespace::command::TokenHash;

use crate::limits::FOLLOWER_REFERRAL_TTL;

/// Expiry times in monotonic milliseconds, by the first byte of a token's hash. A collision only sends further reads to
/// the leader.
pub(crate) struct Referrals([AtomicU64; 256]);

impl Default for Referrals {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; 256])
    }
}

impl Referrals {
    pub fn insert(&self, token: TokenHash, now: Duration) {
        if let Some(expiry_ms) = self.slot(token) {
            expiry_ms.store((now + FOLLOWER_REFERRAL_TTL).as_millis() as u64, Ordering::Relaxed);
        }
    }

    pub fn contains(&self, token: TokenHash, now: Duration) -> bool {
        self.slot(token)
            .is_some_and(|expiry_ms| now < Duration::from_millis(expiry_ms.load(Ordering::Relaxed)))
    }

    fn slot(&self, token: TokenHash) -> Option<&AtomicU64> {
        self.0.get(usize::from(token.0[0]))
    }
}
