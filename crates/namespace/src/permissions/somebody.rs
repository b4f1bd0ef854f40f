//! The tuple subjects that match a principal: `Everybody`, its tenant, its groups and the principal itself.

use std::cell::Cell;

use hay_common::ids::TenantId;
use hay_permissions::{Id, Kind, Subject, Userset};

use super::groups::{groups_of, members_of_group, principal_in};
use super::guest::members_of;
use crate::apply::version_in_use;
use crate::limits::PERMISSION_READS_MAX;
use crate::rows::{Rows, RowsError, read};
use crate::schema::grants::NOBODYS;
use crate::schema::people::principal;
use crate::schema::values::{PrincipalRow, Role, Sort, TokenRow};

/// First state-machine version that enforces the [`Looks`] budget.
pub(super) const BOUNDED_SINCE: u8 = 5;

/// A read budget: the rows that may still be read to find a principal's groups and their grants. Commands are
/// checked serially, so without it a member of very many groups would delay all other writers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Looks(Cell<u32>);

impl Default for Looks {
    fn default() -> Self {
        Self(Cell::new(PERMISSION_READS_MAX))
    }
}

impl Looks {
    /// Takes one read from the budget. Returns `false` if it is exhausted; unread rows then grant no access.
    pub fn take(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        // Read the version only when the budget runs out, so that ordinary checks do not pay for it.
        if self.0.get() == 0 && version_in_use(rows, u8::MAX)? < BOUNDED_SINCE {
            self.0.set(u32::MAX);
        }
        let left = self.0.get().checked_sub(1);
        self.0.set(left.unwrap_or_default());
        Ok(left.is_some())
    }
}

/// The principal of a permission check, with its tenant and groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Somebody {
    /// The principal's own tenant.
    pub home: TenantId,
    principal: Id,
    /// Whether grants to the tenant apply to this principal, as they do to the tenant's own keys and
    /// managers.
    acts_for_tenant: bool,
    /// The principal's groups, sorted by id.
    groups: Vec<Id>,
    /// The read budget left after finding the groups.
    pub looks: Looks,
}

impl Somebody {
    /// Builds the principal for a token of `home`. `who.tenant` may differ from `home`, since it names the
    /// addressed tree.
    pub fn behind(rows: &dyn Rows, home: TenantId, who: &TokenRow) -> Result<Self, RowsError> {
        let (principal, looks) = (Id(*who.principal.as_bytes()), Looks::default());
        let groups = match who.user {
            // Only users can be in groups, so other principals skip the lookup.
            None => Vec::new(),
            Some(_) => groups_of(rows, home, Subject::Principal(principal), &looks)?,
        };
        Ok(Self { home, principal, acts_for_tenant: !who.is_members(), groups, looks })
    }

    /// Builds the principal that a subject of `home` represents. For a tenant or group, that is an anonymous
    /// member with no grants of its own.
    pub fn named(rows: &dyn Rows, home: TenantId, subject: Subject) -> Result<Self, RowsError> {
        let (nobody, looks) = (Id([0; 16]), Looks::default());
        let Some(id) = principal_in(&subject) else {
            return Ok(Self { home, principal: nobody, acts_for_tenant: true, groups: Vec::new(), looks });
        };
        let row: Option<PrincipalRow> = read(rows, &principal(home, id))?;
        let sort = row.map(|row| row.sort);
        let mut groups = if sort.is_some() { groups_of(rows, home, subject, &looks)? } else { Vec::new() };
        let id = Id(*id.as_bytes());
        if let (Some(Sort::Group), Err(place)) = (sort, groups.binary_search(&id)) {
            groups.insert(place, id);
        }
        let acts_for_tenant = matches!(sort, None | Some(Sort::User(Role::Manager)));
        let principal = if sort == Some(Sort::Group) { nobody } else { id };
        Ok(Self { home, principal, acts_for_tenant, groups, looks })
    }

    pub fn principal(&self) -> Id {
        self.principal
    }

    /// Whether the principal has full access to its own tenant's tree.
    pub fn acts_for_tenant(&self) -> bool {
        self.acts_for_tenant
    }

    /// The subjects that match this principal, in sort order, each with its tenant.
    pub fn subjects(&self) -> impl Iterator<Item = (TenantId, Subject)> + '_ {
        let tenant = self.acts_for_tenant.then(|| Subject::Set(members_of(self.home)));
        let groups = self.groups.iter().map(|id| Subject::Set(members_of_group(*id)));
        let own = tenant.into_iter().chain(groups).chain([Subject::Principal(self.principal)]);
        [(NOBODYS, Subject::Everybody)].into_iter().chain(own.map(|subject| (self.home, subject)))
    }

    /// If `of` is a tenant or group set, returns whether `subject` is this principal and belongs to the set.
    /// Returns `None` for other sets.
    pub fn is_member(&self, of: &Userset, subject: &Subject) -> Option<bool> {
        let is_in = match of.object.kind {
            Kind::Tenant => self.acts_for_tenant && *of == members_of(self.home),
            Kind::Group => self.groups.binary_search(&of.object.id).is_ok(),
            Kind::Entry | Kind::Namespace => return None,
        };
        Some(is_in && *subject == Subject::Principal(self.principal))
    }
}
