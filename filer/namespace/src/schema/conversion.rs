//! Keys and values for the background encryption of files, and for erasing their old bytes (docs/design/tenants.md).

use std::ops::Range;

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, CopyId, ManifestId, TenantId};
use hay_metadata::conversion::{Residue, ResidueSite};
use serde::{Deserialize, Serialize};

use super::keys::{Family, HASH_BYTES, ID_BYTES, Key, key, under};
use super::values::{Content, Row};

/// First state-machine version with these rows, and in which a policy outlasts its directory.
pub const SINCE: u8 = 29;

/// The key of a [`PendingRow`]. `name` is the part after the tenant.
pub fn pending(tenant: TenantId, name: &[u8]) -> Key {
    key(Family::PendingEncryption, &[tenant.as_bytes(), name])
}

pub fn all_pending(tenant: TenantId) -> Range<Key> {
    under(pending(tenant, &[]))
}

pub fn pending_directory(tenant: TenantId, path: &str) -> Key {
    key(Family::PendingEncryption, &[tenant.as_bytes(), &[0], path.as_bytes()])
}

pub fn pending_chunk(tenant: TenantId, hash: &ContentHash) -> Key {
    key(Family::PendingEncryption, &[tenant.as_bytes(), &[1], &hash.0])
}

pub fn pending_manifest(tenant: TenantId, id: ManifestId) -> Key {
    key(Family::PendingEncryption, &[tenant.as_bytes(), &[2], id.as_bytes()])
}

/// The parts of a key of [`pending`].
pub fn parse_pending(key: &[u8]) -> Option<(TenantId, &[u8])> {
    let (tenant, name) = key.get(1..)?.split_at_checked(ID_BYTES)?;
    Some((TenantId::from_slice(tenant)?, name))
}

pub fn weak_copy(hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::WeakCopy, &[&hash.0, copy.as_bytes()])
}

/// The copy in a key of [`weak_copy`].
pub fn weak_copy_in(key: &[u8]) -> Option<CopyId> {
    CopyId::from_slice(key.get(1 + HASH_BYTES..)?)
}

/// The key of a [`Residue`].
pub fn residue(site: ResidueSite) -> Key {
    match site {
        ResidueSite::Volume(volume) => key(Family::Residue, &[&[0], &volume.0.to_be_bytes()]),
        ResidueSite::Metadata => key(Family::Residue, &[&[1]]),
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRow {
    /// The change by which it last arrived. A scan that began before that change does not end the row.
    pub change: u64,
    pub subject: Subject,
}

/// What waits to be encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    Directory(String),
    /// A file is known by its content, which stays the same if it is moved again, saved or deleted.
    File {
        content: Content,
        mode: Encryption,
    },
}

impl Row for PendingRow {
    const NAME: &'static str = "pending encryption";
}

impl Row for Residue {
    const NAME: &'static str = "residue";
}

#[cfg(test)]
mod tests {
    use hay_common::ids::VolumeId;

    use super::*;

    #[test]
    fn golden_keys_and_rows() {
        let tenant = TenantId::from_random(7);
        assert_eq!(pending_directory(tenant, "a/"), [[0x77].as_slice(), tenant.as_bytes(), b"\0a/"].concat());
        assert_eq!(residue(ResidueSite::Volume(VolumeId(258))), [0x79, 0, 0, 0, 1, 2]);
        assert_eq!(residue(ResidueSite::Metadata), [0x79, 1]);
        let row = |subject| PendingRow { change: 5, subject }.encode();
        assert_eq!(row(Subject::Directory("a/".to_owned())), [1, 5, 0, 2, b'a', b'/']);
        assert_eq!(row(Subject::File { content: Content::Empty, mode: Encryption::Tenant }), [1, 5, 1, 1, 2]);
        let found = Residue { site: ResidueSite::Volume(VolumeId(3)), since_ms: 5, copies: 7 };
        assert_eq!(found.encode(), [1, 0, 3, 5, 7]);
    }
}
