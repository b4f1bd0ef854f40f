//! The invitations and shared namespaces of the caller's tenant.

use hay_common::ids::TenantId;
use hay_common::model::EntryKind;
use hay_metadata::shared_with_me::{SharedItem, SharedKind};
use hay_permissions::Relation;

use super::Listing;
use crate::access::accounts::name_of;
use crate::features::shared_namespaces::members_of;
use crate::rows::scan::{Scan, successor};
use crate::rows::{OpResult, read};
use crate::schema::keys::Key;
use crate::schema::shared_namespaces::{MemberRow, last_id, member, memberships};

impl Listing<'_> {
    /// Examines the next invitation or membership. Returns where to continue, or `None` after the last.
    pub(super) fn next_namespace(&mut self, from: Key) -> OpResult<Option<Key>> {
        // Invitations sort first. Only those who act for the tenant may know of them.
        let skips_invitations = self.auth.is_ordinary_user() || !self.wants(SharedKind::Invitation);
        let start = memberships(self.auth.tenant, skips_invitations).start;
        let end = memberships(self.auth.tenant, self.wants(SharedKind::Namespace)).end;
        match self.budget.find(self.rows, start..end, from, |key, _| Ok(last_id(key)))? {
            Scan::Found(key, namespace) => {
                let item = self.namespace_item(namespace)?;
                self.items.extend(item);
                Ok(Some(successor(&key)))
            }
            Scan::Paused(from) => Ok(Some(from)),
            Scan::End => Ok(None),
        }
    }

    fn namespace_item(&self, namespace: TenantId) -> OpResult<Option<SharedItem>> {
        let membership = read::<MemberRow>(self.rows, &member(namespace, self.auth.tenant))?;
        let (Some(membership), Some(tree)) = (membership, self.active_tree(namespace)?) else {
            return Ok(None);
        };
        let relation = match self.auth.is_ordinary_user() {
            true => self.strongest_access(namespace, "")?,
            false => Some(membership.relation),
        };
        let kind = if membership.has_joined { SharedKind::Namespace } else { SharedKind::Invitation };
        let invited_by = if membership.has_joined { Vec::new() } else { self.owner_names(namespace)? };
        Ok(relation.map(|relation| SharedItem {
            path: membership.has_joined.then(|| tree.root.clone()),
            invited_by,
            ..self.item(kind, &tree.root, EntryKind::Directory, relation)
        }))
    }

    /// An invitee may know these names, as it can list all members.
    fn owner_names(&self, namespace: TenantId) -> OpResult<Vec<String>> {
        let members = members_of(self.rows, namespace)?;
        self.budget.charge(members.len());
        let mut names = Vec::new();
        for (tenant, row) in members {
            if row.has_joined && row.relation == Relation::OWNER {
                names.push(name_of(self.rows, tenant)?);
            }
        }
        names.sort();
        Ok(names)
    }
}
