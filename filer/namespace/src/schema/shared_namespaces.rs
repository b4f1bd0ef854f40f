//! Keys and values of shared namespaces. See [`super::keys`] and [`super::values`].
//!
//! Most rows treat a shared namespace as a tenant, with the same kind of id. Its row under
//! [`super::keys::tenant`] holds its mount path as the name. That path contains a slash, which no tenant's
//! name does.

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{Content, DeletedTenantRow, EntryRow, Row, TenantRow};

/// The directory of each member's tree that holds all its mounts.
pub const MOUNT_DIRECTORY: &str = "shared/";

/// The path at which a shared namespace is mounted in its members' trees.
pub fn mount_path(name: &str) -> String {
    format!("{MOUNT_DIRECTORY}{name}")
}

/// A shared namespace, by its name.
pub fn namespace_key(name: &str) -> Key {
    key(Family::SharedNamespace, &[name.as_bytes()])
}

/// The name in a key of [`namespace_key`].
pub fn namespace_name(key: &[u8]) -> &[u8] {
    key.get(1..).unwrap_or_default()
}

/// A member or invitee of a shared namespace.
pub fn member(namespace: TenantId, tenant: TenantId) -> Key {
    key(Family::NamespaceMember, &[namespace.as_bytes(), tenant.as_bytes()])
}

/// All members and invitees of a shared namespace.
pub fn members(namespace: TenantId) -> Range<Key> {
    under(key(Family::NamespaceMember, &[namespace.as_bytes()]))
}

/// The by-tenant index key of a membership or invitation.
pub fn membership(tenant: TenantId, has_joined: bool, namespace: TenantId) -> Key {
    key(Family::Membership, &[tenant.as_bytes(), &[has_joined.into()], namespace.as_bytes()])
}

/// All memberships, or all invitations, of a tenant.
pub fn memberships(tenant: TenantId, has_joined: bool) -> Range<Key> {
    under(key(Family::Membership, &[tenant.as_bytes(), &[has_joined.into()]]))
}

/// The id at the end of a key: the tenant for [`member`], the shared namespace for [`membership`].
pub fn last_id(key: &[u8]) -> Option<TenantId> {
    let (_, id) = key.split_last_chunk::<ID_BYTES>()?;
    TenantId::from_slice(id)
}

/// A shared namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedNamespaceRow {
    /// The namespace's id, used wherever a tenant id is expected.
    pub id: TenantId,
    /// The relation of members that are added without one.
    pub default: Relation,
}

/// A member or invitee of a shared namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// The member's access. Once it has joined, a tuple on the root grants the same.
    pub relation: Relation,
    /// The start of the membership or invitation, in ms.
    pub since_ms: u64,
    /// False for an invitee.
    pub has_joined: bool,
}

impl TenantRow {
    /// Whether this row describes a shared namespace.
    pub fn is_shared_namespace(&self) -> bool {
        self.name.starts_with(MOUNT_DIRECTORY)
    }
}

impl DeletedTenantRow {
    /// See [`TenantRow::is_shared_namespace`].
    pub fn is_shared_namespace(&self) -> bool {
        self.name.starts_with(MOUNT_DIRECTORY)
    }
}

impl EntryRow {
    /// Whether the entry is the mount of a shared namespace.
    pub fn is_mount(&self) -> bool {
        self.content == Content::Mount
    }
}

impl Row for SharedNamespaceRow {
    const NAME: &'static str = "shared-namespace";
}

impl Row for MemberRow {
    const NAME: &'static str = "member";
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sample shared namespace's id, in hex.
    const S: &str = "11111111111141119111111111111111";
    /// The sample tenant id, in hex.
    const T: &str = "2222222222224222a222222222222222";

    /// The sample ids. `u128::MAX / 15 * digit` repeats one hex digit.
    fn ids() -> [TenantId; 2] {
        [1, 2].map(|digit| TenantId::from_random(u128::MAX / 15 * digit))
    }

    fn hex(bytes: impl AsRef<[u8]>) -> String {
        bytes.as_ref().iter().map(|b| format!("{b:02x}")).collect()
    }

    #[test]
    fn golden_shared_namespaces() {
        let [id, tenant] = ids();
        let name_key = namespace_key("ab");
        assert_eq!((hex(&name_key), namespace_name(&name_key)), ("1b6162".to_owned(), &b"ab"[..]));
        let row_key = member(id, tenant);
        assert_eq!((hex(&row_key), last_id(&row_key)), (format!("1c{S}{T}"), Some(tenant)));
        assert!(members(id).contains(&row_key) && !members(tenant).contains(&row_key));
        for (has_joined, byte) in [(false, "00"), (true, "01")] {
            let row_key = membership(tenant, has_joined, id);
            assert_eq!((hex(&row_key), last_id(&row_key)), (format!("1d{T}{byte}{S}"), Some(id)));
            assert!(
                memberships(tenant, has_joined).contains(&row_key)
                    && !memberships(tenant, !has_joined).contains(&row_key)
            );
        }
        let row = SharedNamespaceRow { id, default: Relation::VIEWER };
        assert_eq!(hex(row.encode()), format!("0110{S}05"));
        assert_eq!(SharedNamespaceRow::decode(&row.encode()), Ok(row));
        let row = MemberRow { relation: Relation::EDITOR, since_ms: 300, has_joined: true };
        assert_eq!(hex(row.encode()), "0104ac0201");
        assert_eq!(MemberRow::decode(&row.encode()), Ok(row));
        assert!(
            TenantRow::new(&mount_path("ab"), 1).is_shared_namespace()
                && !TenantRow::new("shared", 1).is_shared_namespace()
        );
    }
}
