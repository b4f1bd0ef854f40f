//! Encryption of metadata backups that are stored in volumes (docs/design/recovery.md).
//!
//! Such a backup is needed when the metadata, including all secrets, is lost. Each part therefore starts with
//! its own wrapped secret, and can be decrypted with only the master key.
//!
//! ```text
//!  1         2 BE  n            2 BE  m                33 or more
//!  ┌─────────┬───┬────────────┬───┬────────────────┬─────────────────────────┐
//!  │ version │ n │ master key │ m │ wrapped secret │ ciphertext: see format  │
//!  └─────────┴───┴────────────┴───┴────────────────┴─────────────────────────┘
//! ```
//!
//! Encrypting parts with the master key directly would cost one Vault call per MiB, and a secret kept by the client
//! could be lost. Part 0, which describes the backup, stays in plaintext, so listing backups needs no master key.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::backup::BackupPart;
use hay_common::clock::SharedClock;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use hay_common::model::Codec;
use hay_common::random::Random;

use super::format::{CipherError, FrameSpan, Secret, parse_header, plaintext_bytes};
use super::master::MasterKeys;
use super::secrets::Secrets;

const VERSION: u8 = 1;

impl Secrets {
    /// Returns the secret that this gateway uses for a backup's parts, if it has generated one.
    pub(crate) fn cached_backup_secret(&self, id: BackupId) -> Option<WrappedKey> {
        self.backup.lock().as_ref().filter(|(cached_id, _)| *cached_id == id).map(|(_, key)| key.clone())
    }

    /// Generates the secret for the parts that this gateway stores. Other gateways generate their own; each
    /// part includes the one it needs.
    ///
    /// # Errors
    /// Returns `key_unavailable` without a master key. There is no fallback to plaintext.
    pub(crate) async fn generate_backup_secret(
        &self,
        id: BackupId,
        random: &dyn Random,
    ) -> Result<WrappedKey, Failure> {
        let key = self.generate(random).await?;
        *self.backup.lock() = Some((id, key.clone()));
        Ok(key)
    }

    /// Encrypts a backup part into its stored form.
    ///
    /// # Errors
    /// Returns `key_unavailable` if the secret cannot be unwrapped.
    pub(crate) async fn encrypt_backup_part(
        &self,
        key: WrappedKey,
        part: BackupPart,
        data: Bytes,
    ) -> Result<Bytes, Failure> {
        let secret = self.unwrap_cached(&key).await?;
        let task = tokio::task::spawn_blocking(move || encrypt(&secret, &key, part, &data));
        let ciphertext = task.await.unwrap_or(Err(CipherError));
        let failed = |_| Failure::new(ErrorCode::Internal, "cannot encrypt a backup part");
        ciphertext.map(Bytes::from).map_err(failed)
    }
}

fn encrypt(secret: &Secret, key: &WrappedKey, part: BackupPart, data: &[u8]) -> Result<Vec<u8>, CipherError> {
    let (_, ciphertext) = secret.content_key(&part.hash()).encrypt(key.id, Codec::PLAIN, data)?;
    let mut stored = vec![VERSION];
    for field in [key.master.as_bytes(), &key.secret] {
        stored.extend_from_slice(&u16::try_from(field.len()).map_err(|_| CipherError)?.to_be_bytes());
        stored.extend_from_slice(field);
    }
    stored.extend_from_slice(&ciphertext);
    Ok(stored)
}

/// Splits a length-prefixed field from the bytes that follow it.
fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}

/// Splits a stored part into its wrapped secret and its ciphertext.
fn split_part(stored: &[u8]) -> Option<(WrappedKey, &[u8])> {
    let (key_name, rest) = field(stored.strip_prefix(&[VERSION])?)?;
    let (secret, ciphertext) = field(rest)?;
    let master = String::from_utf8(key_name.to_vec()).ok()?;
    Some((WrappedKey { id: parse_header(ciphertext)?.key, master, secret: secret.to_vec() }, ciphertext))
}

fn decrypt(secret: &Secret, part: BackupPart, ciphertext: &[u8]) -> Result<Vec<u8>, CipherError> {
    let needle_bytes = u32::try_from(ciphertext.len()).map_err(|_| CipherError)?;
    let span = FrameSpan::new(0..plaintext_bytes(needle_bytes)?, needle_bytes);
    secret.content_key(&part.hash()).decrypt(parse_header(ciphertext).ok_or(CipherError)?, &span, ciphertext)
}

/// Decrypts backup parts using only the master keys.
pub struct BackupDecryptor(Secrets);

impl BackupDecryptor {
    /// Creates a decryptor. Without master keys, it can decrypt nothing.
    pub fn new(master_keys: Option<Arc<dyn MasterKeys>>, clock: SharedClock) -> Self {
        Self(Secrets::new(master_keys, clock))
    }

    /// Decrypts a stored part.
    ///
    /// # Errors
    /// Returns `key_unavailable` without the required master key, and `corrupt` if the data is modified or is
    /// not this part.
    pub async fn decrypt(&self, part: BackupPart, stored: &[u8]) -> Result<Bytes, Failure> {
        let corrupt = || {
            let message =
                format!("cannot decrypt part {} of the backup: it is corrupt or was modified", part.number);
            Failure::new(ErrorCode::Corrupt, message)
        };
        let (key, ciphertext) = split_part(stored).ok_or_else(corrupt)?;
        let secret = self.0.unwrap_cached(&key).await?;
        decrypt(&secret, part, ciphertext).map(Bytes::from).map_err(|_| corrupt())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::SystemClock;
    use hay_common::random::SeededRandom;

    use super::*;
    use crate::encryption::LocalKeys;

    fn master_keys(seeds: &[u64]) -> Option<Arc<dyn MasterKeys>> {
        let lines = seeds.iter().map(|seed| LocalKeys::generate(SeededRandom::shared(*seed).as_ref()));
        Some(Arc::new(LocalKeys::parse(&lines.collect::<Vec<_>>().join("\n")).unwrap()))
    }

    fn decryptor(seeds: &[u64]) -> BackupDecryptor {
        BackupDecryptor::new(master_keys(seeds), SystemClock::shared())
    }

    #[tokio::test]
    async fn part_needs_only_the_master_key_and_is_bound_to_its_number() {
        let secrets = Secrets::new(master_keys(&[1]), SystemClock::shared());
        let (id, random) = (BackupId::from_random(7), SeededRandom::shared(9));
        assert_eq!(secrets.cached_backup_secret(id), None);
        let key = secrets.generate_backup_secret(id, random.as_ref()).await.unwrap();
        assert_eq!(secrets.cached_backup_secret(id), Some(key.clone()));
        assert_eq!(secrets.cached_backup_secret(BackupId::from_random(8)), None);
        let (part, data) = (BackupPart::new(id, 3), Bytes::from("tenant:acme/secret-plans ".repeat(5_000)));
        let stored = secrets.encrypt_backup_part(key, part, data.clone()).await.unwrap();
        assert!(!stored.windows(12).any(|window| window == b"secret-plans"));

        // Decryption needs no state from the original gateway, and works with an old key among newer ones.
        for keys in [&[1][..], &[1, 2]] {
            assert_eq!(decryptor(keys).decrypt(part, &stored).await, Ok(data.clone()));
        }
        let error = decryptor(&[2]).decrypt(part, &stored).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::KeyUnavailable);
        assert!(error.message.contains("local:"), "{error}");
        let without_keys = BackupDecryptor::new(None, SystemClock::shared());
        assert_eq!(without_keys.decrypt(part, &stored).await.unwrap_err().code, ErrorCode::KeyUnavailable);

        let other_part = BackupPart::new(id, 4);
        assert_eq!(decryptor(&[1]).decrypt(other_part, &stored).await.unwrap_err().code, ErrorCode::Corrupt);
        for at in (0..stored.len()).step_by(997).chain(0..200) {
            let mut changed = stored.to_vec();
            changed[at] ^= 1;
            assert!(decryptor(&[1]).decrypt(part, &changed).await.is_err(), "byte {at}");
            assert!(decryptor(&[1]).decrypt(part, &stored[..at]).await.is_err(), "truncated at {at}");
        }
    }

    #[tokio::test]
    async fn backup_encryption_requires_a_master_key() {
        let secrets = Secrets::new(None, SystemClock::shared());
        let generated =
            secrets.generate_backup_secret(BackupId::from_random(7), SeededRandom::shared(9).as_ref()).await;
        assert_eq!(generated.unwrap_err().code, ErrorCode::KeyUnavailable);
    }
}
