//! Access key ids and their stored secrets, generated or imported (docs/design/tenants.md).
//!
//! Audit records name access key ids, so an import reserves its id with a permanent row. Generated ids are too many for
//! such rows, so they end in a keyed checksum by which an import recognises them. Older ids without the checksum are
//! reserved only while their key exists.
//!
//! Replacing an imported secret removes the row of its HMAC. Temporary S3 credentials and the gateways' cached secrets
//! lead to that row, so they end without a message to the gateways. A gateway reads the secret again when a signature
//! does not match its cached one. A permanent row keeps the old secret from returning, which would revive its sessions
//! and URLs.

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::s3::{ANONYMOUS, BucketRequest, RequestContext, S3Read};
use hay_cluster_client::filer::{EncryptedSecret, NewSecret, TokenHash};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::KeyId;
use hay_common::random::Random;
use hay_rpc::credential::ClusterKey;
use hay_rpc::secrets::imported_owner;
use hay_s3::access_key::AccessKey;
use sha2::{Digest, Sha256};

/// Checks the key, and returns what the filer stores.
pub(crate) fn encrypt_imported(
    key: &AccessKey,
    cluster: &ClusterKey,
    random: &dyn Random,
) -> Result<NewSecret, Failure> {
    key.check()?;
    let id = key_id(&key.id);
    if id == generated_id(cluster, id.0.as_u128()) {
        let text = format!(
            "access key id {:?} was issued by this store, and ids are never reused; choose another id",
            key.id
        );
        return Err(Failure::new(ErrorCode::AlreadyExists, text));
    }
    let encrypted = cluster.access_key_cipher().encrypt(&imported_owner(id), key.secret.as_bytes(), random);
    Ok(NewSecret {
        id,
        token: TokenHash(imported_hash(cluster, id, key.secret.as_bytes())),
        encrypted: EncryptedSecret(encrypted),
    })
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
