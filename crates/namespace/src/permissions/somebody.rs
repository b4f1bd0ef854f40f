//! By which names tuples may speak of somebody: everybody, his tenant, his groups, himself.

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

/// From this version of what commands do on there are only so many [`Looks`].
pub(super) const BOUNDED_SINCE: u8 = 5;

/// Rows that may still be looked at to find out in which groups somebody is, and what names these. Commands are checked one after the other: who is in
/// very many groups would else keep all others waiting who write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Looks(Cell<u32>);

impl Default for Looks {
    fn default() -> Self {
        Self(Cell::new(PERMISSION_READS_MAX))
    }
}

impl Looks {
    /// Takes one. `false`: none is left, and what was not looked at gives nobody anything.
    ///
    /// # Errors
    /// When rows can't be read.
    pub fn take(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        // Only here: else each check would pay for the question.
        if self.0.get() == 0 && version_in_use(rows, u8::MAX)? < BOUNDED_SINCE {
            self.0.set(u32::MAX);
        }
        let left = self.0.get().checked_sub(1);
        self.0.set(left.unwrap_or_default());
        Ok(left.is_some())
    }
}

/// Somebody whose permissions are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Somebody {
    /// His tenant.
    pub home: TenantId,
    /// Himself.
    principal: Id,
    /// Whether he acts for his tenant, so that what it was granted is his. Its own keys and its managers do.
    acts_for_tenant: bool,
    /// The groups that he is in, in the order of their ids.
    groups: Vec<Id>,
    /// What the search for these has left.
    pub looks: Looks,
}

impl Somebody {
    /// Whoever has a token of `home`. The tenant in its row may be another, whose tree is meant.
    ///
    /// # Errors
    /// When rows can't be read.
    pub fn behind(rows: &dyn Rows, home: TenantId, who: &TokenRow) -> Result<Self, RowsError> {
        let (principal, looks) = (Id(*who.principal.as_bytes()), Looks::default());
        let groups = match who.user {
            // Only users are in groups: others pay nothing for them.
            None => Vec::new(),
            Some(_) => groups_of(rows, home, Subject::Principal(principal), &looks)?,
        };
        Ok(Self { home, principal, acts_for_tenant: !who.is_members(), groups, looks })
    }

    /// Whomever a subject of `home` stands for. Of a tenant, or a group: somebody in it whom nothing else names.
    ///
    /// # Errors
    /// When rows can't be read.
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

    /// Himself.
    pub fn principal(&self) -> Id {
        self.principal
    }

    /// Whether all of the tenant's own tree is open to him.
    pub fn acts_for_tenant(&self) -> bool {
        self.acts_for_tenant
    }

    /// The subjects that he is, in their order, and whose they are.
    pub fn subjects(&self) -> impl Iterator<Item = (TenantId, Subject)> + '_ {
        let tenant = self.acts_for_tenant.then(|| Subject::Set(members_of(self.home)));
        let groups = self.groups.iter().map(|id| Subject::Set(members_of_group(*id)));
        let own = tenant.into_iter().chain(groups).chain([Subject::Principal(self.principal)]);
        [(NOBODYS, Subject::Everybody)].into_iter().chain(own.map(|subject| (self.home, subject)))
    }

    /// Whether a tuple of a tenant or a group says that he is in it, where `of` is such a set.
    pub fn is_member(&self, of: &Userset, subject: &Subject) -> Option<bool> {
        let is_in = match of.object.kind {
            Kind::Tenant => self.acts_for_tenant && *of == members_of(self.home),
            Kind::Group => self.groups.binary_search(&of.object.id).is_ok(),
            Kind::Entry | Kind::Namespace => return None,
        };
        Some(is_in && *subject == Subject::Principal(self.principal))
    }
}
