//! Keys and values for encryption (docs/design/tenants.md): the secrets from which content keys are
//! derived, the policies of trees, and importers' dependencies on other tenants' secrets. Secrets are stored
//! wrapped, so these rows alone decrypt nothing.

use std::ops::Range;

use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, NeedleKey, TenantId};
use hay_metadata::keys::EncryptedSecret;
use serde::{Deserialize, Serialize};

use super::keys::{Family, HASH_BYTES, ID_BYTES, Key, key, under};
use super::policy;
use super::values::Row;

/// The row key of a secret. The stored schema calls a secret a *domain key*.
pub fn domain_key(id: DomainKeyId) -> Key {
    key(Family::DomainKey, &[id.as_bytes()])
}

/// The secret's id in a key of [`domain_key`].
pub fn domain_key_in(key: &[u8]) -> Option<DomainKeyId> {
    DomainKeyId::from_slice(key.get(1..)?)
}

/// The index key from an encrypted needle to its copy.
pub fn encrypted_needle(needle: NeedleKey, copy: CopyId) -> Key {
    key(Family::EncryptedNeedle, &[&needle.0.to_be_bytes(), copy.as_bytes()])
}

/// All encrypted copies with this needle key.
pub fn encrypted_needles(needle: NeedleKey) -> Range<Key> {
    under(key(Family::EncryptedNeedle, &[&needle.0.to_be_bytes()]))
}

/// The copy in a key of [`encrypted_needle`].
pub fn encrypted_copy(key: &[u8]) -> Option<CopyId> {
    CopyId::from_slice(key.get(1 + ID_BYTES..)?)
}

/// The key of a tree's `EncryptionRow`. `None` gives the row that names the cluster's secret.
pub fn encryption(owner: Option<TenantId>) -> Key {
    key(Family::Encryption, &[owner.map_or([0; ID_BYTES], |tenant| *tenant.as_bytes()).as_slice()])
}

/// The key of the `ImportedKeyRow` with which a tenant decrypts an imported content.
pub fn imported_key(tenant: TenantId, hash: &ContentHash) -> Key {
    key(Family::ImportedKey, &[tenant.as_bytes(), &hash.0])
}

/// The key that records a tenant's dependency on another tenant's secret for one content.
pub fn secret_dependency(id: DomainKeyId, tenant: TenantId, hash: &ContentHash) -> Key {
    key(Family::SecretDependency, &[id.as_bytes(), tenant.as_bytes(), &hash.0])
}

/// All dependencies of other tenants on a secret.
pub fn secret_dependencies(id: DomainKeyId) -> Range<Key> {
    under(key(Family::SecretDependency, &[id.as_bytes()]))
}

/// The parts of a key of [`secret_dependency`].
pub fn parse_secret_dependency(key: &[u8]) -> Option<(DomainKeyId, TenantId, ContentHash)> {
    let (id, rest) = key.get(1..)?.split_at_checked(ID_BYTES)?;
    let (tenant, hash) = rest.split_at_checked(ID_BYTES)?;
    let hash = ContentHash::from_slice(hash).filter(|_| hash.len() == HASH_BYTES)?;
    Some((DomainKeyId::from_slice(id)?, TenantId::from_slice(tenant)?, hash))
}

/// A secret from which content keys are derived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainKeyRow {
    /// The owning tenant. `None` is the cluster's secret, for contents that tenants may deduplicate.
    pub owner: Option<TenantId>,
    /// The name of the master key that wraps the secret.
    pub master: String,
    /// The wrapped secret.
    pub secret: EncryptedSecret,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The tenant is deleted. The secret is removed once no importer depends on it.
    pub is_retired: bool,
}

impl DomainKeyRow {
    /// Converts the row to the form that gateways receive.
    pub fn wrapped(self, id: DomainKeyId) -> WrappedKey {
        WrappedKey { id, master: self.master, secret: self.secret.0 }
    }
}

/// A tree's secret and encryption policies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EncryptionRow {
    /// The tenant's secret, once there is one.
    pub key: Option<DomainKeyId>,
    /// The per-directory policies, ordered by path.
    pub directories: Vec<EncryptionPolicy>,
}

/// The encryption policy for new contents in a directory.
pub type EncryptionPolicy = policy::DirectoryPolicy<Encryption>;

/// The keys with which a tenant decrypts a content that another tenant encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedKeyRow {
    /// The secret from which the content key is derived or with which it is wrapped.
    pub secret: DomainKeyId,
    /// The content key, wrapped with `secret`. Empty if the content key is derived from `secret`.
    pub content_key: EncryptedSecret,
}

/// Maps an encrypted needle to its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedNeedleRow {
    pub hash: ContentHash,
}

impl Row for DomainKeyRow {
    const NAME: &'static str = "domain-key";
}

impl Row for EncryptionRow {
    const NAME: &'static str = "encryption";
}

impl Row for ImportedKeyRow {
    const NAME: &'static str = "imported-key";
}

impl Row for EncryptedNeedleRow {
    const NAME: &'static str = "encrypted-needle";
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sample secret's id, in hex.
    const K: &str = "3333333333334333b333333333333333";
    /// The sample tenant id, also used as a copy id, in hex.
    const T: &str = "2222222222224222a222222222222222";

    fn hex(bytes: impl AsRef<[u8]>) -> String {
        bytes.as_ref().iter().map(|b| format!("{b:02x}")).collect()
    }

    /// The sample ids. `u128::MAX / 15 * digit` repeats one hex digit.
    fn ids() -> (DomainKeyId, TenantId, CopyId, ContentHash) {
        let same = |digit: u128| u128::MAX / 15 * digit;
        (
            DomainKeyId::from_random(same(3)),
            TenantId::from_random(same(2)),
            CopyId::from_random(same(2)),
            ContentHash([0xab; 32]),
        )
    }

    #[test]
    fn golden_encryption_keys() {
        let (id, tenant, copy, hash) = ids();
        let h = "ab".repeat(32);
        let row_key = domain_key(id);
        assert_eq!((hex(&row_key), domain_key_in(&row_key)), (format!("70{K}"), Some(id)));
        let row_key = encrypted_needle(NeedleKey(258), copy);
        assert_eq!(
            (hex(&row_key), encrypted_copy(&row_key)),
            (format!("71{}0102{T}", "00".repeat(14)), Some(copy))
        );
        assert!(
            encrypted_needles(NeedleKey(258)).contains(&row_key)
                && !encrypted_needles(NeedleKey(3)).contains(&row_key)
        );
        assert_eq!(hex(encryption(Some(tenant))), format!("72{T}"));
        assert_eq!(hex(encryption(None)), format!("72{}", "00".repeat(16)));
        assert_eq!(hex(imported_key(tenant, &hash)), format!("73{T}{h}"));
        let row_key = secret_dependency(id, tenant, &hash);
        assert_eq!(
            (hex(&row_key), parse_secret_dependency(&row_key)),
            (format!("76{K}{T}{h}"), Some((id, tenant, hash)))
        );
        assert!(secret_dependencies(id).contains(&row_key));
    }

    #[test]
    fn golden_encryption_rows() {
        fn check<R: Row + PartialEq + std::fmt::Debug>(row: R, expected: &str) {
            assert_eq!(hex(row.encode()), expected.replace(' ', ""));
            assert_eq!(R::decode(&row.encode()), Ok(row));
        }
        let (id, tenant, _, hash) = ids();
        let (master, secret) = ("ab".to_owned(), EncryptedSecret(vec![1, 2]));
        let row = DomainKeyRow { owner: Some(tenant), master, secret, created_ms: 5, is_retired: false };
        check(row.clone(), &format!("01 0110{T} 026162 020102 05 00"));
        check(DomainKeyRow { owner: None, is_retired: true, ..row }, "01 00 026162 020102 05 01");
        let policy = EncryptionPolicy { path: "a/".to_owned(), value: Encryption::Tenant, set_ms: 7 };
        check(EncryptionRow::default(), "01 00 00");
        check(
            EncryptionRow { key: Some(id), directories: vec![policy] },
            &format!("01 0110{K} 01 02612f 02 07"),
        );
        check(
            ImportedKeyRow { secret: id, content_key: EncryptedSecret(vec![9]) },
            &format!("01 10{K} 0109"),
        );
        check(EncryptedNeedleRow { hash }, &format!("01 {}", "ab".repeat(32)));
    }
}
