//! Access checks for restricted callers. Each check runs in the same snapshot or command as the operation.
//!
//! A caller without any grant gets the same error as for a nonexistent tenant, before the tree is read.
//!
//! `home` is the principal's own tenant. `restricted_home` is that tenant for a restricted caller, and `None`
//! for a caller with full access.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, UploadId};
use hay_metadata::undo::{Address, Source};
use hay_permissions::{Relation, Subject};

use super::path_tuples::PathTuples;
use super::saved::SavedEntry;
use super::subjects::{SubjectSet, members_of};
use super::{Grantee, PermissionChange, SetPermission};
use crate::access::accounts::is_active;
use crate::access::authentication::{authenticate, require_tenant_access};
use crate::access::membership::is_owner;
use crate::command::description::{Needs, RequiredAccess};
use crate::command::{Caller, Connection};
use crate::rows::log_state::log_time;
use crate::rows::origin::Origin;
use crate::rows::{OpResult, Refusal, Rows, TreeView, file_or_parent, read, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::uploads::{UploadKey, UploadRow};
use crate::schema::values::{TenantRow, TokenRow};

/// An authenticated caller and the tree that it addresses. A restricted caller is not yet authorised: see
/// [`Requester::authorize`].
#[derive(Debug, Clone, Copy)]
pub struct Requester {
    /// The caller's token row, with `tenant` set to the addressed tree.
    pub auth: TokenRow,
    /// A restricted caller's own tenant. `None` if the caller has full access to the tree.
    pub restricted_home: Option<TenantId>,
    pub connection: Option<Connection>,
}

/// Authenticates the caller and determines the tree that it addresses.
///
/// # Errors
/// `unauthenticated`; `not_found` if an administrator names a nonexistent tenant.
pub fn identify(rows: &dyn Rows, caller: impl Into<Caller>) -> OpResult<Requester> {
    let Caller { token, tree, connection, .. } = caller.into();
    let auth = authenticate(rows, &token)?;
    let tree = tree.unwrap_or(auth.tenant);
    if tree != auth.tenant && auth.administrator && rows.get(&keys::tenant(tree))?.is_none() {
        return refuse(ErrorCode::NotFound, format!("tenant {tree} not found"));
    }
    Ok(Requester { connection, ..Requester::in_tree(auth, tree) })
}

/// Authenticates a caller for an operation that requires full access. Returns its token row, with `tenant`
/// set to the addressed tree.
///
/// # Errors
/// As [`identify`]; `not_found` for other tenants, whether or not the tree exists; `forbidden` for ordinary
/// users.
pub fn authorize_full(rows: &dyn Rows, caller: impl Into<Caller>) -> OpResult<TokenRow> {
    let requester = identify(rows, caller)?;
    requester.require_unrestricted()?;
    Ok(requester.auth)
}

/// Like [`authorize_full`], but also admits restricted callers that satisfy `need`.
///
/// # Errors
/// As [`authorize_full`] and [`Requester::authorize`].
pub fn authorize_for(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    need: RequiredAccess<'_>,
) -> OpResult<TokenRow> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, need)?;
    Ok(requester.auth)
}

const NO_ACCESS: &str = "tenant or path not found, or this token has no access to it";

fn no_access<T>() -> OpResult<T> {
    refuse(ErrorCode::NotFound, NO_ACCESS)
}

/// Whether a failure is a denial that is reported as `not_found`, so that the caller does not learn what
/// exists.
pub fn is_hidden_denial(failure: &Failure) -> bool {
    failure.code == ErrorCode::NotFound && failure.message == NO_ACCESS
}

impl Requester {
    /// The principal of `auth` as it addresses a tree.
    pub(crate) fn in_tree(auth: TokenRow, tree: TenantId) -> Self {
        let is_restricted = if tree == auth.tenant { auth.is_ordinary_user() } else { !auth.administrator };
        // With another `tenant`, the role would cover that tenant's tenants.
        let provisioner = auth.provisioner && tree == auth.tenant;
        Self {
            auth: TokenRow { tenant: tree, provisioner, ..auth },
            restricted_home: is_restricted.then_some(auth.tenant),
            connection: None,
        }
    }

    /// Whether the caller belongs to another tenant and is not an administrator.
    pub fn is_foreign(&self) -> bool {
        self.restricted_home.is_some() && !self.is_in_own_tree()
    }

    /// Whether the caller is an ordinary user in its own tenant's tree.
    fn is_in_own_tree(&self) -> bool {
        self.restricted_home == Some(self.auth.tenant)
    }

    /// Refuses restricted callers.
    fn require_unrestricted(&self) -> OpResult<()> {
        match self.restricted_home {
            None => Ok(()),
            Some(_) if self.is_in_own_tree() => require_tenant_access(&self.auth),
            Some(_) => no_access(),
        }
    }

    /// Refuses callers that do not manage the tree.
    fn require_management(&self, rows: &dyn Rows) -> OpResult<()> {
        match self.restricted_home {
            Some(home) if self.is_foreign() && is_owner(rows, self.auth.tenant, home)? => {
                require_tenant_access(&self.auth)
            }
            _ => self.require_unrestricted(),
        }
    }

    /// Redacts an error for a restricted caller, who must not learn the tenant's usage or the new paths of
    /// renamed directories.
    pub fn redact<T>(&self, result: OpResult<T>) -> OpResult<T> {
        let text = match &result {
            Err(Refusal::Failure(Failure { code: ErrorCode::QuotaExceeded, .. })) => {
                "the write would exceed the quota of the target bucket, directory, tenant or shared namespace"
            }
            Err(Refusal::Failure(Failure { code: ErrorCode::Overloaded, .. })) => {
                "a directory rename is in progress in the target tree; try again shortly"
            }
            _ => return result,
        };
        match (self.restricted_home, result) {
            (Some(_), Err(Refusal::Failure(failure))) => refuse(failure.code, text),
            (_, result) => result,
        }
    }

    /// Authorises an action.
    ///
    /// # Errors
    /// As [`Requester::authorize`].
    pub fn authorize_action(&self, rows: &dyn Rows, needs: Needs<'_>, now_ms: u64) -> OpResult<()> {
        if self.restricted_home.is_none() {
            return Ok(());
        }
        match needs {
            Needs::FullAccess => self.require_unrestricted(),
            Needs::CheckedByOperation => Ok(()),
            Needs::One(need) => self.authorize(rows, need, now_ms),
            Needs::Both(first, second) => {
                self.authorize(rows, first, now_ms)?;
                self.authorize(rows, second, now_ms)
            }
            Needs::UploadTarget(upload) => self.authorize_continuation(rows, upload, now_ms),
            Needs::Delegation(request) => self.authorize_delegation(rows, request, now_ms),
        }
    }

    /// Checks that the caller may grant or revoke a permission.
    fn authorize_delegation(&self, rows: &dyn Rows, request: &SetPermission, now_ms: u64) -> OpResult<()> {
        let SetPermission { path, to, change, .. } = request;
        self.authorize(rows, RequiredAccess::Share(path), now_ms)?;
        self.check_grantee_form(to)?;
        let (PermissionChange::Grant { expires_ms, .. }
        | PermissionChange::GrantWithEarlier { expires_ms, .. }) = change
        else {
            return Ok(());
        };
        // A grant must not outlast the granter's ownership, or a temporary owner could give itself permanent
        // access.
        let last_ms = expires_ms.map_or(u64::MAX, |end| end.saturating_sub(1));
        match self.authorize(rows, RequiredAccess::Share(path), last_ms) {
            Err(Refusal::Failure(_)) => refuse(
                ErrorCode::Forbidden,
                "your ownership of this path expires; set an expiry on the grant that is no later \
                 than your own",
            ),
            result => result,
        }
    }

    /// Checks that the caller may still write to an upload's target path. A part for later concatenation has
    /// no path yet.
    fn authorize_continuation(&self, rows: &dyn Rows, id: UploadId, now_ms: u64) -> OpResult<()> {
        self.authorize(rows, RequiredAccess::AnywhereInTree(Relation::EDITOR), now_ms)?;
        let upload_key = UploadKey { tenant: self.auth.tenant, principal: self.auth.principal, id };
        match read::<UploadRow>(rows, &upload_key.upload())? {
            Some(row) if !row.file.path.is_empty() => {
                self.authorize(rows, RequiredAccess::Write(&row.file.path), now_ms)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Prevents other tenants from referring to users and groups by name, which would reveal who belongs to
    /// the tenant.
    ///
    /// # Errors
    /// `forbidden`.
    pub fn check_grantee_form(&self, grantee: &Grantee) -> OpResult<()> {
        match grantee {
            Grantee::Named(_) if self.is_foreign() => refuse(
                ErrorCode::Forbidden,
                "users and groups of another tenant must be identified by tenant and id, not by name",
            ),
            _ => Ok(()),
        }
    }

    /// Checks `need` at the current time, using the decision cache for reads.
    ///
    /// # Errors
    /// As [`Requester::authorize`].
    pub fn authorize_now(&self, rows: &dyn Rows, need: RequiredAccess<'_>) -> OpResult<()> {
        let Some(home) = self.restricted_home else { return Ok(()) };
        let cacheable_read = if let RequiredAccess::Read(path) = need
            && let Some(path) = Address::parse(path).in_tree()
        {
            Some((path, self.decision_key(home, path)))
        } else {
            None
        };
        let cached_decision =
            cacheable_read.as_ref().and_then(|(_, decision_key)| rows.cached_decision(decision_key));
        if cached_decision == Some(true) {
            return Ok(());
        }
        let tree = TreeView::new(rows, self.auth.tenant)?;
        self.authorize(&tree, need, log_time(rows)?.max(rows.clock_ms()))?;
        // Do not cache during a pending rename, when rows are stored under other keys. Denials are never
        // cached.
        // The pattern matches a read with no cached decision and no pending rename.
        if let (Some((path, decision_key)), None, false) =
            (cacheable_read, cached_decision, tree.has_pending_renames())
        {
            rows.cache_decision(decision_key, self.has_permanent_view(&tree, home, path)?);
        }
        Ok(())
    }

    /// Checks `need` at `now_ms`. `rows` must have the pending-rename overlay applied.
    ///
    /// # Errors
    /// `not_found` if the caller may not see the path; `forbidden` if it may see the path but needs more
    /// access.
    pub(crate) fn authorize(&self, rows: &dyn Rows, need: RequiredAccess<'_>, now_ms: u64) -> OpResult<()> {
        let Some(home) = self.restricted_home else { return Ok(()) };
        if need == RequiredAccess::Manage {
            return self.require_management(rows);
        }
        let tenant = self.auth.tenant;
        let subject_set = self.subject_set(rows, home, need.relation(), now_ms)?;
        let tuples = PathTuples::new(rows, tenant, &subject_set);
        // Most callers have no grant in the tree at all. Refuse them before reading it, so that timing
        // reveals nothing.
        let minimum =
            if let RequiredAccess::AnywhereInTree(relation) = need { relation } else { Relation::VIEWER };
        let Some(known_grant) = tuples.any(minimum, now_ms)? else { return no_access() };
        if !is_active(rows, tenant)? {
            return no_access();
        }
        let (path, include_self) = match need {
            RequiredAccess::AnywhereInTree(_) | RequiredAccess::Manage => return Ok(()),
            RequiredAccess::Read(path) | RequiredAccess::Write(path) | RequiredAccess::Share(path) => {
                (path, true)
            }
            RequiredAccess::RemoveOrReplace(path) => (path, false),
        };
        let relation = need.relation();
        let paths = governing_paths(rows, tenant, path)?;
        let saved = SavedEntry::find(rows, tenant, path)?;
        for path in &paths {
            let is_allowed = match &saved {
                Some(saved) => saved.is_open_to(rows, self, path, relation, now_ms)?,
                None => {
                    let tuples_on_path = tuples.at(EntryPath::stored(path)?, include_self)?;
                    tuples_on_path.has_with_known_grant(&known_grant, relation, now_ms)?
                }
            };
            if is_allowed {
                return Ok(());
            }
        }
        for path in paths.iter().filter(|_| relation != Relation::VIEWER) {
            let is_visible = match &saved {
                Some(saved) => saved.is_open_to(rows, self, path, Relation::VIEWER, now_ms)?,
                None => tuples.at(EntryPath::stored(path)?, true)?.is_visible(&known_grant, now_ms)?,
            };
            if is_visible {
                return refuse(
                    ErrorCode::Forbidden,
                    format!("this operation on {path:?} requires more than `viewer` access"),
                );
            }
        }
        no_access()
    }

    /// The caller's strongest permission on a path. `rows` must have the pending-rename overlay applied.
    pub(crate) fn strongest_access(
        &self,
        rows: &dyn Rows,
        path: &str,
        now_ms: u64,
    ) -> OpResult<Option<Relation>> {
        let mut strongest = None;
        for need in [RequiredAccess::Read(path), RequiredAccess::Write(path), RequiredAccess::Share(path)] {
            match self.authorize(rows, need, now_ms) {
                Ok(()) => strongest = Some(need.relation()),
                Err(Refusal::Failure(_)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(strongest)
    }

    /// Returns the subjects that can match this caller, whose tenant is `home`. Tuples in a shared namespace
    /// name only tenants. An ordinary user gets its tenant's access there, limited by the user's access to
    /// the mount in the tenant's own tree.
    ///
    /// # Errors
    /// As [`Requester::authorize`], for the mount.
    pub(crate) fn subject_set(
        &self,
        rows: &dyn Rows,
        home: TenantId,
        relation: Relation,
        now_ms: u64,
    ) -> OpResult<SubjectSet> {
        let Some(mount) = self.limiting_mount(rows)? else {
            return Ok(SubjectSet::for_token(rows, home, &self.auth)?);
        };
        let at_home =
            Self { auth: TokenRow { tenant: home, ..self.auth }, restricted_home: Some(home), ..*self };
        let need = match relation {
            Relation::VIEWER => RequiredAccess::Read(&mount),
            Relation::EDITOR => RequiredAccess::Write(&mount),
            _ => RequiredAccess::Share(&mount),
        };
        at_home.authorize(&TreeView::new(rows, home)?, need, now_ms)?;
        Ok(SubjectSet::for_subject(rows, home, Subject::Set(members_of(home)))?)
    }

    /// For an ordinary user in a shared namespace, the path of the mount in the user's own tree.
    pub(super) fn limiting_mount(&self, rows: &dyn Rows) -> OpResult<Option<String>> {
        if !self.auth.is_ordinary_user() || self.is_in_own_tree() {
            return Ok(None);
        }
        let tree: Option<TenantRow> = read(rows, &keys::tenant(self.auth.tenant))?;
        Ok(tree.filter(TenantRow::is_shared_namespace).map(|tree| tree.name))
    }
}

/// The paths whose grants give access to a path or an address.
fn governing_paths(rows: &dyn Rows, tenant: TenantId, text: &str) -> OpResult<Vec<String>> {
    let address = Address::parse(text);
    let path = address.original.as_str();
    if let Some(origin) = Origin::find(rows, tenant, address.source.as_ref())?
        && origin.overlaps(path)
    {
        return Ok(origin.governing_paths(EntryPath::stored(path)?.as_str())?);
    }
    let governing = match address.source {
        None => path,
        // As in S3, the history needs access to the whole bucket.
        Some(Source::Version(_)) => path.find('/').and_then(|end| path.get(..=end)).unwrap_or_default(),
        Some(Source::Snapshot(_) | Source::Trash(_) | Source::Handle(_)) => {
            file_or_parent(rows, tenant, path)?
        }
    };
    Ok(vec![governing.to_owned()])
}
