//! Encrypts secrets that are stored where others might read them. The encryption key is derived from the
//! cluster key, which is stored elsewhere.
//!
//! ```text
//! version (1) ‖ nonce (12) ‖ AES-256-GCM(secret) with its tag (16)
//! ```

use hay_common::ids::KeyId;
use hay_common::random::Random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::cluster_key::ClusterKey;
use super::rotation::Seed;

const VERSION: u8 = 1;

/// Encrypts and decrypts secrets for one purpose. Its first key encrypts.
pub struct SecretCipher(Vec<LessSafeKey>);

impl ClusterKey {
    /// Returns the cipher for values that clients hold. It refuses those of another purpose or a retired seed.
    pub fn cipher(&self, purpose: &str) -> SecretCipher {
        SecretCipher::new(self.seeds().accepted(), purpose)
    }

    /// Returns the cipher of access keys' stored secrets, which a backup may hold under a retired seed.
    pub fn access_key_cipher(&self) -> SecretCipher {
        SecretCipher::new(self.seeds().all(), "secrets of keys")
    }
}

/// The owner of an imported secret. That of a token is its bare id.
pub fn imported_owner(id: KeyId) -> Vec<u8> {
    [b"imported\0".as_slice(), id.as_bytes()].concat()
}

impl SecretCipher {
    fn new(seeds: impl Iterator<Item = Seed>, purpose: &str) -> Self {
        // 32 bytes are always a valid AES-256 key.
        let keys = seeds.filter_map(|seed| UnboundKey::new(&AES_256_GCM, &seed.derive(purpose)).ok());
        Self(keys.map(LessSafeKey::new).collect())
    }

    /// Encrypts `secret` and binds it to `owner`, so that it cannot be substituted for another owner's
    /// secret.
    pub fn encrypt(&self, owner: &[u8], secret: &[u8], random: &dyn Random) -> Vec<u8> {
        let mut nonce = [0; NONCE_LEN];
        random.fill(&mut nonce);
        let mut ciphertext = secret.to_vec();
        let key = self.0.first();
        let result = key.map(|key| {
            key.seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(owner),
                &mut ciphertext,
            )
        });
        match result {
            Some(Ok(())) => [&[VERSION][..], &nonce, &ciphertext].concat(),
            // AES-GCM fails only for inputs of many gigabytes. Return nothing rather than the plaintext.
            Some(Err(_)) | None => Vec::new(),
        }
    }

    /// Decrypts the secret of `owner`. Returns `None` if it is invalid, or was encrypted for another owner or
    /// cluster.
    pub fn decrypt(&self, owner: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().find_map(|key| Self::open(key, owner, ciphertext))
    }

    /// Moves a secret to the current seed. Returns `None` if it is there already, or cannot be decrypted.
    pub fn reencrypt(&self, owner: &[u8], ciphertext: &[u8], random: &dyn Random) -> Option<Vec<u8>> {
        let secret = self.0.iter().skip(1).find_map(|key| Self::open(key, owner, ciphertext))?;
        Some(self.encrypt(owner, &secret, random))
    }

    fn open(key: &LessSafeKey, owner: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
        let (&VERSION, rest) = ciphertext.split_first()? else { return None };
        let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>()?;
        let mut secret = rest.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = key.open_in_place(nonce, Aad::from(owner), &mut secret).ok()?.len();
        secret.truncate(length);
        Some(secret)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::ClusterId;
    use hay_common::random::SeededRandom;

    use super::*;

    fn cipher(seed: u8, purpose: &str) -> SecretCipher {
        ClusterKey::from_seed(ClusterId::from_random(3), &[seed; 32]).unwrap().cipher(purpose)
    }

    #[test]
    fn secret_decrypts_only_for_its_owner() {
        let (cipher, random) = (cipher(1, "a"), SeededRandom::shared(1));
        let ciphertext = cipher.encrypt(b"owner", b"secret", random.as_ref());
        assert_eq!(cipher.decrypt(b"owner", &ciphertext).as_deref(), Some(&b"secret"[..]));
        assert_eq!(ciphertext.len(), 1 + 12 + 6 + 16);
        assert!(!ciphertext.windows(6).any(|part| part == b"secret"));
        assert_ne!(
            cipher.encrypt(b"owner", b"secret", random.as_ref()),
            ciphertext,
            "equal secrets have different ciphertexts"
        );
        assert_eq!(cipher.decrypt(b"other", &ciphertext), None);
        for (seed, purpose) in [(2, "a"), (1, "b")] {
            assert_eq!(self::cipher(seed, purpose).decrypt(b"owner", &ciphertext), None);
        }
        for bit in 0..ciphertext.len() * 8 {
            let mut changed = ciphertext.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(cipher.decrypt(b"owner", &changed), None, "bit {bit}");
        }
        for length in 0..ciphertext.len() {
            assert_eq!(cipher.decrypt(b"owner", &ciphertext[..length]), None, "truncated at {length}");
        }
    }
}
