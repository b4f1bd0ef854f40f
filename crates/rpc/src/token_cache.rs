//! Cache of verified tokens. An Ed25519 verification costs more than many calls do.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use crate::limits::VERIFIED_TOKENS_MAX;

/// Keyed by the token's SHA-256, so that lookup timing reveals nothing about the cached tokens.
pub(crate) struct TokenCache<T>(Mutex<HashMap<[u8; 32], Arc<T>>>);

impl<T> Default for TokenCache<T> {
    fn default() -> Self {
        Self(Mutex::new(HashMap::new()))
    }
}

impl<T> TokenCache<T> {
    /// Returns the cached contents of `token`, or calls `verify`. Only successful results are cached.
    pub(crate) fn get<E>(
        &self,
        token: &[u8],
        verify: impl FnOnce(&[u8]) -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let cache_key = cache_key(token);
        if let Some(cached) = self.0.lock().get(&cache_key) {
            return Ok(cached.clone());
        }
        let verified = Arc::new(verify(token)?);
        let mut cached = self.0.lock();
        // Only holders of the cluster key can add entries, a few per minute, so clearing a full cache is good
        // enough.
        if cached.len() >= VERIFIED_TOKENS_MAX {
            cached.clear();
        }
        cached.insert(cache_key, verified.clone());
        Ok(verified)
    }
}

fn cache_key(token: &[u8]) -> [u8; 32] {
    let mut cache_key = [0; 32];
    cache_key.copy_from_slice(digest(&SHA256, token).as_ref().first_chunk().unwrap_or(&[0; 32]));
    cache_key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_keeps_only_successes() {
        let verified = TokenCache::<u32>::default();
        assert_eq!(verified.get(b"a", |_| Err::<u32, _>("no")), Err("no"));
        assert_eq!(verified.get(b"a", |_| Ok::<_, &str>(1)).as_deref(), Ok(&1));
        assert_eq!(verified.get(b"a", |_| Err("verified twice")).as_deref(), Ok(&1));
        for n in 0..3 * VERIFIED_TOKENS_MAX as u32 {
            verified.get(&n.to_be_bytes(), |_| Ok::<_, &str>(n)).unwrap();
            assert!(verified.0.lock().len() <= VERIFIED_TOKENS_MAX);
        }
    }
}
