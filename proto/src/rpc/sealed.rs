//! Encrypts secrets that are stored where others might read them. The encryption key is derived from the
//! cluster key, which is stored elsewhere.
//!
//! ```text
//! version (1) ‖ nonce (12) ‖ AES-256-GCM(secret) with its tag (16)
//! ```

use hay_common::random::Random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::cluster_key::ClusterKey;

const VERSION: u8 = 1;

/// Encrypts and decrypts secrets for one purpose.
pub struct Seals(Option<LessSafeKey>);

impl ClusterKey {
    /// Returns the cipher for `purpose`. It cannot decrypt secrets of another purpose.
    pub fn seals(&self, purpose: &str) -> Seals {
        // 32 bytes are always a valid AES-256 key.
        Seals(UnboundKey::new(&AES_256_GCM, &self.derive(purpose)).ok().map(LessSafeKey::new))
    }
}

impl Seals {
    /// Encrypts `secret` and binds it to `owner`, so that it cannot be substituted for another owner's
    /// secret.
    pub fn seal(&self, owner: &[u8], secret: &[u8], random: &dyn Random) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce);
        let mut sealed = secret.to_vec();
        let key = self.0.as_ref();
        let done = key.map(|key| {
            key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(owner), &mut sealed)
        });
        match done {
            Some(Ok(())) => [&[VERSION][..], &nonce, &sealed].concat(),
            // AES-GCM fails only for inputs of many gigabytes. Return nothing rather than the plaintext.
            Some(Err(_)) | None => Vec::new(),
        }
    }

    /// Decrypts the secret of `owner`. Returns `None` if it is invalid, or was encrypted for another owner or
    /// cluster.
    pub fn open(&self, owner: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (&VERSION, rest) = sealed.split_first()? else { return None };
        let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>()?;
        let mut secret = rest.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self.0.as_ref()?.open_in_place(nonce, Aad::from(owner), &mut secret).ok()?.len();
        secret.truncate(length);
        Some(secret)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::ClusterId;
    use hay_common::random::SeededRandom;

    use super::*;

    fn seals(seed: u8, purpose: &str) -> Seals {
        ClusterKey::from_seed(ClusterId::from_random(3), &[seed; 32]).unwrap().seals(purpose)
    }

    #[test]
    fn a_secret_opens_for_its_owner_alone() {
        let (seals, random) = (seals(1, "a"), SeededRandom::shared(1));
        let sealed = seals.seal(b"owner", b"secret", random.as_ref());
        assert_eq!(seals.open(b"owner", &sealed).as_deref(), Some(&b"secret"[..]));
        assert_eq!(sealed.len(), 1 + 12 + 6 + 16);
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
        assert_ne!(
            seals.seal(b"owner", b"secret", random.as_ref()),
            sealed,
            "nobody sees that two are equal"
        );
        assert_eq!(seals.open(b"other", &sealed), None);
        for (seed, purpose) in [(2, "a"), (1, "b")] {
            assert_eq!(self::seals(seed, purpose).open(b"owner", &sealed), None);
        }
        for bit in 0..sealed.len() * 8 {
            let mut changed = sealed.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(seals.open(b"owner", &changed), None, "bit {bit}");
        }
        for cut in 0..sealed.len() {
            assert_eq!(seals.open(b"owner", &sealed[..cut]), None, "cut at {cut}");
        }
    }
}
