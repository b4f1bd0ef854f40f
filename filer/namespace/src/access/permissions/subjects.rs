//! The tuple subjects that match a principal: `Everybody`, its tenant, its groups and the principal itself.

use std::cell::Cell;
use std::collections::BTreeMap;

use hay_common::ids::TenantId;
use hay_permissions::{Id, Kind, Object, Relation, Subject, Userset};

use super::groups::{groups_of, groups_of_credential, join_times, members_of_group, principal_in};
use crate::limits::PERMISSION_READS_MAX;
use crate::rows::log_state::active_version;
use crate::rows::{Rows, RowsError, read};
use crate::schema::credentials::{CredentialRow, credential};
use crate::schema::grants::{GrantRow, Moment, NO_TENANT};
use crate::schema::principals::principal;
use crate::schema::values::{PrincipalKind, PrincipalRow, Role, TokenRow};

/// First state-machine version that enforces the [`ReadBudget`].
pub(super) const BOUNDED_SINCE: u8 = 5;

/// The set of principals that act for a tenant: its own keys and its managers.
pub(super) fn members_of(tenant: TenantId) -> Userset {
    let object = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
    Userset { object, relation: Relation::MEMBER }
}

/// A read budget: the rows that may still be read to find a principal's groups and their grants. Commands are
/// checked serially, so without it a member of very many groups would delay all other writers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBudget(Cell<u32>);

impl Default for ReadBudget {
    fn default() -> Self {
        Self(Cell::new(PERMISSION_READS_MAX))
    }
}

impl ReadBudget {
    /// Takes one read from the budget. Returns `false` if it is exhausted; unread rows then grant no access.
    pub fn take(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        // Read the version only when the budget runs out, so that ordinary checks do not pay for it.
        if self.0.get() == 0 && active_version(rows, u8::MAX)? < BOUNDED_SINCE {
            self.0.set(u32::MAX);
        }
        let remaining = self.0.get().checked_sub(1);
        self.0.set(remaining.unwrap_or_default());
        Ok(remaining.is_some())
    }
}

/// The principal of a permission check, with its tenant and groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubjectSet {
    /// The principal's own tenant.
    pub home: TenantId,
    principal: Id,
    /// Whether grants to the tenant apply to this principal, as they do to the tenant's own keys and
    /// managers.
    acts_for_tenant: bool,
    /// The principal's groups, sorted by id.
    groups: Vec<Id>,
    /// Set if the principal has the groups of one token.
    credential: Option<CredentialRow>,
    /// The read budget left after finding the groups.
    pub budget: ReadBudget,
}

impl SubjectSet {
    /// Builds the principal for a token of `home`. `auth.tenant` may differ from `home`, since it names the
    /// addressed tree.
    pub fn for_token(rows: &dyn Rows, home: TenantId, auth: &TokenRow) -> Result<Self, RowsError> {
        let (principal, budget) = (Id(*auth.principal.as_bytes()), ReadBudget::default());
        let key = auth.credential.map(|own| credential(home, auth.principal, &own.id));
        let credential = key.map_or(Ok(None), |key| read::<CredentialRow>(rows, &key))?;
        let groups = match &credential {
            Some(credential) => groups_of_credential(rows, home, auth.principal, credential, &budget)?,
            // Only users can be in groups, so other principals skip the lookup.
            None if auth.user.is_none() || auth.credential.is_some() => Vec::new(),
            None => groups_of(rows, home, Subject::Principal(principal), &budget)?,
        };
        Ok(Self { home, principal, acts_for_tenant: !auth.is_ordinary_user(), groups, credential, budget })
    }

    /// Builds the principal that a subject of `home` represents. For a tenant or group, that is an anonymous
    /// member with no grants of its own.
    pub fn for_subject(rows: &dyn Rows, home: TenantId, subject: Subject) -> Result<Self, RowsError> {
        let (anonymous, budget) = (Id([0; 16]), ReadBudget::default());
        let Some(id) = principal_in(&subject) else {
            return Ok(Self {
                home,
                principal: anonymous,
                acts_for_tenant: true,
                groups: Vec::new(),
                credential: None,
                budget,
            });
        };
        let row: Option<PrincipalRow> = read(rows, &principal(home, id))?;
        let kind = row.map(|row| row.kind);
        let mut groups = if kind.is_some() { groups_of(rows, home, subject, &budget)? } else { Vec::new() };
        let id = Id(*id.as_bytes());
        if let (Some(PrincipalKind::Group), Err(index)) = (kind, groups.binary_search(&id)) {
            groups.insert(index, id);
        }
        let acts_for_tenant = matches!(kind, None | Some(PrincipalKind::User(Role::Manager)));
        let principal = if kind == Some(PrincipalKind::Group) { anonymous } else { id };
        Ok(Self { home, principal, acts_for_tenant, groups, credential: None, budget })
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
        [(NO_TENANT, Subject::Everybody)].into_iter().chain(own.map(|subject| (self.home, subject)))
    }

    /// Since when the principal has been in each of its groups, in ms.
    pub fn join_times(&self, rows: &dyn Rows) -> Result<BTreeMap<Subject, u64>, RowsError> {
        let since_ms = self.credential.as_ref().map_or(0, |credential| credential.since_ms);
        let times = self.joined(rows, Moment { ms: since_ms, last_set: 0 }, |row| Moment {
            ms: row.created_ms,
            last_set: 0,
        })?;
        Ok(times.into_iter().map(|(group, joined)| (group, joined.ms)).collect())
    }

    /// From when on each of the principal's groups opens saved sets to it. A token does not say since when its
    /// groups have applied, so they set no limit.
    pub fn membership_starts(&self, rows: &dyn Rows) -> Result<BTreeMap<Subject, Moment>, RowsError> {
        if self.groups.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.joined(rows, Moment::default(), |row| row.start.from)
    }

    fn joined(
        &self,
        rows: &dyn Rows,
        token_since: Moment,
        since: fn(&GrantRow) -> Moment,
    ) -> Result<BTreeMap<Subject, Moment>, RowsError> {
        let token_groups =
            self.credential.as_ref().map_or(&[][..], |credential| credential.groups.as_slice());
        join_times(rows, self.home, self.principal, &self.groups, token_groups, token_since, since)
    }

    /// If `userset` is a tenant or group set, returns whether `subject` is this principal and belongs to the
    /// set. Returns `None` for other sets.
    pub fn is_member(&self, userset: &Userset, subject: &Subject) -> Option<bool> {
        let is_in = match userset.object.kind {
            Kind::Tenant => self.acts_for_tenant && *userset == members_of(self.home),
            Kind::Group => self.groups.binary_search(&userset.object.id).is_ok(),
            Kind::Entry | Kind::Namespace => return None,
        };
        Some(is_in && *subject == Subject::Principal(self.principal))
    }
}
