//! Access key ids and their stored secrets, generated or imported (docs/design/access-control.md).

use std::collections::HashSet;
use std::io::{self, Read};

use hay_client::FilerClient;
use hay_client::filer::s3::{ANONYMOUS, BucketRequest, RequestContext, S3Read};
use hay_client::filer::{EncryptedSecret, NewSecret, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::KeyId;
use hay_common::random::Random;
use hay_common::text_file;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::secrets::imported_owner;
use hay_s3::key_file::{self, Ambiguous, bare_secret};
use hay_s3::limits::KEY_FILE_BYTES_MAX;
use sha2::{Digest, Sha256};

use crate::limits::{IMPORTED_ID_CHARS, IMPORTED_SECRET_CHARS, IMPORTED_SECRET_DISTINCT_CHARS_MIN};

/// Parts of the secrets that manuals and sample configurations publish.
const PLACEHOLDERS: [&str; 6] =
    ["minioadmin", "examplekey", "changeme", "change-me", "change_me", "password"];

/// An access key id and secret from another store.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
}

impl AccessKey {
    /// Returns the keys in a file, of which there is at least one.
    ///
    /// # Errors
    /// Fails if the file has none of the known forms. The message does not quote it.
    pub fn read(source: impl Read, ambiguous: Ambiguous) -> io::Result<Vec<Self>> {
        let bytes = text_file::read_bytes(source, KEY_FILE_BYTES_MAX)?;
        let keys = key_file::parse(&bytes, ambiguous).map_err(io::Error::other)?;
        Ok(keys.into_iter().map(|key| Self { id: key.id, secret: key.secret }).collect())
    }

    /// Whether the secret seems to include a trailing comment or surrounding quotes.
    pub fn is_ambiguous(&self) -> bool {
        bare_secret(&self.secret) != self.secret
    }

    /// Checks that the key can be imported.
    ///
    /// # Errors
    /// Returns `invalid_argument`. The message quotes neither value, because they may have been swapped.
    pub fn check(&self) -> Result<(), Failure> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@+".contains(c);
        let (min, max) = IMPORTED_SECRET_CHARS.into_inner();
        let text = if !IMPORTED_ID_CHARS.contains(&self.id.len()) || !self.id.chars().all(is_allowed) {
            let (min, max) = IMPORTED_ID_CHARS.into_inner();
            format!("the access key id must consist of {min} to {max} ASCII letters, digits and -_.@+")
        } else if self.secret.trim() != self.secret || self.secret.contains(char::is_control) {
            "the secret has control characters or surrounding spaces; remove them".to_owned()
        } else if self.secret.chars().count() > max {
            format!("the secret is longer than {max} characters; check that it is a secret access key")
        } else if let Some(weakness) = self.weakness() {
            format!(
                "the secret is weak: {weakness}; use at least {min} random characters, as from `openssl rand \
                 -hex 20`"
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(ErrorCode::InvalidArgument, text))
    }

    pub(crate) fn is_weak(&self) -> bool {
        self.weakness().is_some()
    }

    fn weakness(&self) -> Option<&'static str> {
        let chars: Vec<char> = self.secret.chars().collect();
        let (lower_case, min) = (self.secret.to_ascii_lowercase(), *IMPORTED_SECRET_CHARS.start());
        let has_period =
            |period: usize| chars.iter().zip(chars.iter().skip(period)).all(|pair| pair.0 == pair.1);
        let public_part_removed = lower_case.replace(&self.id.to_ascii_lowercase(), "");
        let steps =
            chars.windows(2).filter(|pair| matches!(pair, [a, b] if u32::from(*a) + 1 == u32::from(*b)));
        if chars.len() < min {
            Some("it is too short")
        } else if public_part_removed.chars().count() < min {
            Some("it is made from the access key id")
        } else if chars.iter().collect::<HashSet<_>>().len() < IMPORTED_SECRET_DISTINCT_CHARS_MIN
            || (1..=chars.len() / 2).any(has_period)
            || steps.count() * 4 > chars.len() * 3
        {
            Some("it is a simple pattern")
        } else if PLACEHOLDERS.iter().any(|word| lower_case.contains(word)) {
            Some("it contains a well-known placeholder")
        } else {
            None
        }
    }

    /// Checks the key, and returns what the filer stores.
    pub(crate) fn encrypt(&self, cluster: &ClusterKey, random: &dyn Random) -> Result<NewSecret, Failure> {
        self.check()?;
        let id = key_id(&self.id);
        if id == generated_id(cluster, id.0.as_u128()) {
            let text = format!(
                "access key id {:?} was issued by this store, and ids are never reused; choose another id",
                self.id
            );
            return Err(Failure::new(ErrorCode::AlreadyExists, text));
        }
        let encrypted =
            cluster.access_key_cipher().encrypt(&imported_owner(id), self.secret.as_bytes(), random);
        Ok(NewSecret {
            id,
            token: TokenHash(imported_hash(cluster, id, self.secret.as_bytes())),
            encrypted: EncryptedSecret(encrypted),
        })
    }
}

/// The id under which the secret of an access key id is stored.
pub(crate) fn key_id(text: &str) -> KeyId {
    text.parse().unwrap_or_else(|_| KeyId::from_random(first_bits(&Sha256::digest(text))))
}

/// Makes an id from random bits. Its last 32 bits are a keyed checksum, by which an import recognises the id
/// after the key's rows are gone.
pub(crate) fn generated_id(cluster: &ClusterKey, bits: u128) -> KeyId {
    let prefix = KeyId::from_random(bits).0.as_u128() >> 32;
    let checksum =
        first_bits(&cluster.seeds().original().derive(&format!("access key id {prefix:024x}"))) >> 96;
    KeyId::from_random((prefix << 32) | checksum)
}

fn first_bits(hash: &[u8]) -> u128 {
    hash.first_chunk().copied().map_or(0, u128::from_be_bytes)
}

/// The hash is keyed, so that no bearer token has it and a copy of the metadata cannot confirm a guessed secret.
/// An import that is repeated after a restore yields the hash that gateways have cached.
fn imported_hash(cluster: &ClusterKey, id: KeyId, secret: &[u8]) -> [u8; 32] {
    cluster.seeds().original().derive(&format!("imported key {id} {}", hex::encode(secret)))
}

/// A decrypted secret, and the hash by which the filer knows its caller.
#[derive(Clone)]
pub(crate) struct StoredSecret {
    pub(crate) secret: Vec<u8>,
    pub(crate) token_hash: [u8; 32],
}

/// Reads a secret from the filer. Returns `None` if it was stored under another cluster key.
pub(crate) async fn fetch(
    filer: &FilerClient,
    cluster: &ClusterKey,
    id: KeyId,
) -> Result<Option<StoredSecret>, Failure> {
    let query = BucketRequest {
        bucket: String::new(),
        context: RequestContext::default(),
        op: S3Read::AccessKey(id),
    };
    let EncryptedSecret(encrypted) = EncryptedSecret::try_from(filer.s3_query(ANONYMOUS, query).await?)?;
    let cipher = cluster.access_key_cipher();
    if let Some(secret) = cipher.decrypt(id.as_bytes(), &encrypted) {
        return Ok(Some(StoredSecret { token_hash: Sha256::digest(&secret).into(), secret }));
    }
    let secret = cipher.decrypt(&imported_owner(id), &encrypted);
    Ok(secret.map(|secret| StoredSecret { token_hash: imported_hash(cluster, id, &secret), secret }))
}

#[cfg(test)]
mod tests {
    use hay_common::ids::ClusterId;

    use super::*;

    #[test]
    fn stored_forms_of_an_imported_key_never_change() {
        assert_eq!(key_id("ann").to_string(), "49915e0d-7d4b-402e-b017-d010bc1c0e83");
        let cluster = ClusterKey::from_seed(ClusterId::from_random(3), &[1; 32]).unwrap();
        assert!(hex::encode(imported_hash(&cluster, key_id("ann"), &[1, 2])).starts_with("eade6b895e29b77b"));
    }
}
