//! Access checks for restricted callers (*guests*): other tenants, and ordinary users within their own
//! tenant's tree. Each check runs in the same snapshot or command as the operation.
//!
//! A caller without any grant gets the same error as for a nonexistent tenant, before the tree is read.

use std::sync::LazyLock;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, UploadId};
use hay_permissions::model::haystore;
use hay_permissions::{
    Grant, Id, Kind, Limits, Model, Object, Permissions, Relation, Subject, Tuple, Tuples, Userset, Which,
};

use crate::apply::{Applied, Refusal, authenticate, log_time, refuse, version_in_use};
use crate::command::{Action, Caller};
use crate::directory::entry_at;
use crate::limits::{PERMISSION_BREADTH_MAX, PERMISSION_DEPTH_MAX, PERMISSION_READS_MAX};
use crate::moves::Tree;
use crate::path::EntryPath;
use crate::people::acts_for_tenant;
use crate::permissions::somebody::{BOUNDED_SINCE, Somebody};
use crate::permissions::{Grantee, Permit, PermitChange};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::grants;
use crate::schema::keys::{self, Family};
use crate::schema::uploads::{Place, UploadRow};
use crate::schema::values::{EntryRow, GrantRow, HeldRow, Row, TenantRow, TokenRow};
use crate::shares::{Sharing, SharingChange};
use crate::spaces::is_owner;
use crate::staging::PutStaged;
use crate::tenants::is_open;
use crate::uploads::{TakeChunks, Uploading};

/// `None` means that the model is invalid, which its tests would catch. All checks then deny access.
static MODEL: LazyLock<Option<Model>> = LazyLock::new(|| haystore().ok());

const LIMITS: Limits =
    Limits { depth: PERMISSION_DEPTH_MAX, breadth: PERMISSION_BREADTH_MAX, reads: PERMISSION_READS_MAX };

/// An authenticated caller and the tree that it addresses. A restricted caller is not yet authorised: see
/// [`Visitor::may`].
#[derive(Debug, Clone, Copy)]
pub struct Visitor {
    /// The caller's token row, with `tenant` set to the addressed tree.
    pub who: TokenRow,
    /// A restricted caller's own tenant. `None` if the caller has full access to the tree.
    pub guest_of: Option<TenantId>,
}

/// The access that an operation requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'p> {
    /// Read the entry at a path, or anything below it.
    Read(&'p str),
    /// Create or change the entry at a path.
    Write(&'p str),
    /// Remove or replace the entry at a path, which changes its parent directory.
    Replace(&'p str),
    /// Grant access to others.
    Share(&'p str),
    /// Continue a transfer that was authorised for some path. Holding this relation anywhere in the tree
    /// suffices, because only the gateway knows the transfer's unguessable ids.
    Part(Relation),
    /// Manage the tree, as one of the tenant's own keys or managers. A shared namespace is managed by its
    /// owner tenants.
    Manage,
}

impl<'p> Need<'p> {
    /// The requirements of an action, all of which must be met. Two `None`s mean that restricted callers may
    /// never perform it.
    fn of(action: &'p Action) -> [Option<Self>; 2] {
        let one = |need| [Some(need), None];
        match action {
            Action::PutFile(put) | Action::PutStaged(PutStaged { file: put, .. }) => {
                one(Self::Write(&put.path))
            }
            // The sources are checked separately.
            Action::Compose(compose) => one(Self::Write(&compose.file.path)),
            Action::MakeDirectory(make) => one(Self::Write(&make.path)),
            Action::Delete(delete) | Action::DeleteRest(_, delete) => one(Self::Replace(&delete.path)),
            Action::Rename(rename) => [Some(Self::Replace(&rename.from)), Some(Self::Replace(&rename.to))],
            Action::AddReferences(_) | Action::AbandonManifest { .. } | Action::Discard(_) => {
                one(Self::Part(Relation::EDITOR))
            }
            Action::ReportDamaged { .. } => one(Self::Part(Relation::VIEWER)),
            Action::Permit(permit) => one(Self::Share(&permit.path)),
            Action::Upload(Uploading::Begin(begin)) if !begin.file.path.is_empty() => {
                one(Self::Write(&begin.file.path))
            }
            Action::Upload(Uploading::Complete(complete)) => one(Self::Write(&complete.path)),
            Action::Upload(Uploading::CompleteCut(complete)) => one(Self::Write(&complete.path)),
            Action::Upload(Uploading::Join(join)) => one(Self::Write(&join.file.path)),
            Action::Upload(Uploading::Abort { begun_by: Some(_), .. }) => one(Self::Manage),
            Action::Upload(_) => one(Self::Part(Relation::EDITOR)),
            Action::Sharing(Sharing { change: SharingChange::Link(link), .. }) => {
                one(Self::Write(&link.target))
            }
            // Only the tenant itself decides what is shared from its tree or imported into it.
            Action::Sharing(_) | Action::Administer(_) => [None, None],
        }
    }

    fn relation(self) -> Relation {
        match self {
            Self::Read(_) => Relation::VIEWER,
            Self::Write(_) | Self::Replace(_) => Relation::EDITOR,
            Self::Share(_) | Self::Manage => Relation::OWNER,
            Self::Part(relation) => relation,
        }
    }
}

/// Authenticates the caller and determines the tree that it addresses.
///
/// # Errors
/// `unauthenticated`; `not_found` if an administrator names a nonexistent tenant.
pub fn visit(rows: &dyn Rows, caller: impl Into<Caller>) -> Applied<Visitor> {
    let Caller { token, tree } = caller.into();
    let who = authenticate(rows, &token)?;
    let Some(tree) = tree.filter(|tree| *tree != who.tenant) else {
        return Ok(Visitor { who, guest_of: who.is_members().then_some(who.tenant) });
    };
    let guest_of = (!who.administrator).then_some(who.tenant);
    if guest_of.is_none() && rows.get(&keys::tenant(tree))?.is_none() {
        return refuse(ErrorCode::NotFound, format!("there is no tenant {tree}"));
    }
    Ok(Visitor { who: TokenRow { tenant: tree, ..who }, guest_of })
}

/// Authenticates a caller for an operation that requires full access. Returns its token row, with `tenant`
/// set to the addressed tree.
///
/// # Errors
/// As [`visit`]; `not_found` for other tenants, whether or not the tree exists; `forbidden` for ordinary
/// users.
pub fn enter(rows: &dyn Rows, caller: impl Into<Caller>) -> Applied<TokenRow> {
    let visitor = visit(rows, caller)?;
    visitor.is_no_guest()?;
    Ok(visitor.who)
}

/// Like [`enter`], but also admits restricted callers that satisfy `need`.
///
/// # Errors
/// As [`enter`] and [`Visitor::may`].
pub fn enter_for(rows: &dyn Rows, caller: impl Into<Caller>, need: Need<'_>) -> Applied<TokenRow> {
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, need)?;
    Ok(visitor.who)
}

const NOT_OPEN: &str = "no tree of that tenant is open to this token";

fn not_open<T>() -> Applied<T> {
    refuse(ErrorCode::NotFound, NOT_OPEN)
}

/// Whether a failure is a denial that is reported as `not_found`, so that the caller does not learn what
/// exists.
pub fn is_hidden_denial(failure: &Failure) -> bool {
    failure.code == ErrorCode::NotFound && failure.message == NOT_OPEN
}

impl Visitor {
    /// Whether the caller belongs to another tenant and is not an administrator.
    pub fn is_stranger(&self) -> bool {
        self.guest_of.is_some() && !self.is_at_home()
    }

    /// Whether the caller is an ordinary user in its own tenant's tree.
    fn is_at_home(&self) -> bool {
        self.guest_of == Some(self.who.tenant)
    }

    /// Refuses restricted callers.
    fn is_no_guest(&self) -> Applied<()> {
        match self.guest_of {
            None => Ok(()),
            Some(_) if self.is_at_home() => acts_for_tenant(&self.who),
            Some(_) => not_open(),
        }
    }

    /// Refuses callers that do not manage the tree.
    fn manages(&self, rows: &dyn Rows) -> Applied<()> {
        match self.guest_of {
            Some(home) if self.is_stranger() && is_owner(rows, self.who.tenant, home)? => {
                acts_for_tenant(&self.who)
            }
            _ => self.is_no_guest(),
        }
    }

    /// Redacts an error for a restricted caller, who must not learn the tenant's usage or the new paths of
    /// renamed directories.
    pub fn told<T>(&self, result: Applied<T>) -> Applied<T> {
        let text = match &result {
            Err(Refusal::Failure(Failure { code: ErrorCode::QuotaExceeded, .. })) => {
                "the tenant, or the shared namespace, that lets you in here has no room for it"
            }
            Err(Refusal::Failure(Failure { code: ErrorCode::Overloaded, .. })) => {
                "a directory is being renamed there: try again in a moment"
            }
            _ => return result,
        };
        match (self.guest_of, result) {
            (Some(_), Err(Refusal::Failure(failure))) => refuse(failure.code, text),
            (_, result) => result,
        }
    }

    /// Authorises an action.
    ///
    /// # Errors
    /// As [`Visitor::may`].
    pub fn may_act(&self, rows: &dyn Rows, action: &Action, now_ms: u64) -> Applied<()> {
        if self.guest_of.is_none() {
            return Ok(());
        }
        let needs = Need::of(action);
        if needs == [None, None] {
            return self.is_no_guest();
        }
        needs.into_iter().flatten().try_for_each(|need| self.may(rows, need, now_ms))?;
        if let Action::Upload(Uploading::Take(TakeChunks { upload, .. })) = action {
            return self.may_go_on(rows, *upload, now_ms);
        }
        let Action::Permit(Permit { path, to, change, .. }) = action else { return Ok(()) };
        self.may_name(to)?;
        let PermitChange::Grant { expires_ms, .. } = change else { return Ok(()) };
        // A grant must not outlast the granter's ownership, or a temporary owner could give itself permanent
        // access.
        let last_ms = expires_ms.map_or(u64::MAX, |end| end.saturating_sub(1));
        match self.may(rows, Need::Share(path), last_ms) {
            Err(Refusal::Failure(_)) => refuse(
                ErrorCode::Forbidden,
                "you may let others in here for a time only: say an end that is not after your own",
            ),
            result => result,
        }
    }

    /// Checks that the caller may still write to an upload's target path. A part for later concatenation has
    /// no path yet.
    fn may_go_on(&self, rows: &dyn Rows, id: UploadId, now_ms: u64) -> Applied<()> {
        let place = Place { tenant: self.who.tenant, principal: self.who.principal, id };
        match read::<UploadRow>(rows, &place.upload())? {
            Some(row) if !row.file.path.is_empty() => self.may(rows, Need::Write(&row.file.path), now_ms),
            Some(_) | None => Ok(()),
        }
    }

    /// Prevents other tenants from referring to users and groups by name, which would reveal who belongs to
    /// the tenant.
    ///
    /// # Errors
    /// `forbidden`.
    pub fn may_name(&self, whom: &Grantee) -> Applied<()> {
        match whom {
            Grantee::Named(_) if self.is_stranger() => refuse(
                ErrorCode::Forbidden,
                "users and groups of another tenant are named by the tenant and their ids",
            ),
            _ => Ok(()),
        }
    }

    /// Checks `need` at the current time, using the decision cache for reads.
    ///
    /// # Errors
    /// As [`Visitor::may`].
    pub fn may_now(&self, rows: &dyn Rows, need: Need<'_>) -> Applied<()> {
        let Some(home) = self.guest_of else { return Ok(()) };
        let read = if let Need::Read(path) = need { Some((path, self.sight(home, path))) } else { None };
        let sees = read.as_ref().and_then(|(_, sight)| rows.sees(sight));
        if sees == Some(true) {
            return Ok(());
        }
        let tree = Tree::of(rows, self.who.tenant)?;
        self.may(&tree, need, log_time(rows)?.max(rows.clock_ms()))?;
        // Do not cache during a pending rename, when rows are stored under other keys. Denials are never
        // cached.
        if let (Some((path, sight)), None, false) = (read, sees, tree.is_moving()) {
            rows.note_sight(sight, self.sees_for_good(&tree, home, path)?);
        }
        Ok(())
    }

    /// Checks `need` at `now_ms`. `rows` must have the pending-rename overlay applied.
    ///
    /// # Errors
    /// `not_found` if the caller may not see the path; `forbidden` if it may see the path but needs more
    /// access.
    pub(crate) fn may(&self, rows: &dyn Rows, need: Need<'_>, now_ms: u64) -> Applied<()> {
        let Some(home) = self.guest_of else { return Ok(()) };
        if need == Need::Manage {
            return self.manages(rows);
        }
        let tenant = self.who.tenant;
        let somebody = self.somebody(rows, home, (need.relation(), now_ms))?;
        let near = Near::of(rows, tenant, &somebody);
        // Most callers have no grant in the tree at all. Refuse them before reading it, so that timing
        // reveals nothing.
        let least = if let Need::Part(relation) = need { relation } else { Relation::VIEWER };
        let Some(held) = near.any(least, now_ms)? else { return not_open() };
        if !is_open(rows, tenant)? {
            return not_open();
        }
        let (path, itself) = match need {
            Need::Part(_) | Need::Manage => return Ok(()),
            Need::Read(path) | Need::Write(path) | Need::Share(path) => (path, true),
            Need::Replace(path) => (path, false),
        };
        let relation = need.relation();
        let path = EntryPath::parse(path)?;
        let there = near.at(path, itself)?;
        if there.has_by(&held, relation, now_ms)? {
            return Ok(());
        }
        match relation != Relation::VIEWER && near.at(path, true)?.is_seen_by(&held, now_ms)? {
            true => refuse(
                ErrorCode::Forbidden,
                format!("you may see {:?}, but changing that takes more than `viewer`", path.as_str()),
            ),
            false => not_open(),
        }
    }

    /// Returns the subjects that can match this caller, whose tenant is `home`. Tuples in a shared namespace
    /// name only tenants. An ordinary user gets its tenant's access there, limited by the user's access to
    /// the mount in the tenant's own tree.
    ///
    /// # Errors
    /// As [`Visitor::may`], for the mount.
    pub(super) fn somebody(
        &self,
        rows: &dyn Rows,
        home: TenantId,
        (relation, now_ms): (Relation, u64),
    ) -> Applied<Somebody> {
        let tree = if self.who.is_members() && !self.is_at_home() {
            read::<TenantRow>(rows, &keys::tenant(self.who.tenant))?.filter(TenantRow::is_space)
        } else {
            None
        };
        let Some(TenantRow { name: mount, .. }) = tree else {
            return Ok(Somebody::behind(rows, home, &self.who)?);
        };
        let at_home = Self { who: TokenRow { tenant: home, ..self.who }, guest_of: Some(home) };
        let need = match relation {
            Relation::VIEWER => Need::Read(&mount),
            Relation::EDITOR => Need::Write(&mount),
            _ => Need::Share(&mount),
        };
        at_home.may(&Tree::of(rows, home)?, need, now_ms)?;
        Ok(Somebody::named(rows, home, Subject::Set(members_of(home)))?)
    }
}

/// An entry on the way from a path up to the root.
#[derive(Debug, Clone, Copy)]
struct Step {
    id: Id,
    /// Whether the entry may have tuples.
    is_granted: bool,
}

/// The tuples relevant to one principal and one path: stored grants, plus the implied membership and parent
/// tuples.
pub(super) struct Near<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    somebody: &'r Somebody,
    /// The existing entries from the path, or its nearest ancestor, up to the root.
    steps: Vec<Step>,
}

impl<'r> Near<'r> {
    /// Creates the view for a principal in the tree of `tenant`, without a path yet.
    pub fn of(rows: &'r dyn Rows, tenant: TenantId, somebody: &'r Somebody) -> Self {
        Self { rows, tenant, somebody, steps: Vec::new() }
    }

    /// Returns the view for `path`. Without `itself`, only the path's ancestors are included.
    pub fn at(&self, path: EntryPath<'_>, itself: bool) -> Result<Self, RowsError> {
        let found = around(self.rows, self.tenant, path, itself)?;
        let steps =
            found.iter().map(|(_, row)| Step { id: Id(*row.id.as_bytes()), is_granted: row.is_granted() });
        Ok(Self { steps: steps.collect(), ..*self })
    }

    /// Whether the principal has `relation` to the first step.
    pub fn has(&self, relation: Relation, now_ms: u64) -> Result<bool, RowsError> {
        let (Some(model), Some(first)) = (MODEL.as_ref(), self.steps.first()) else { return Ok(false) };
        let of = Userset { object: Object { kind: Kind::Entry, id: first.id }, relation };
        let permissions = Permissions { model, tuples: self, now_ms, limits: LIMITS };
        Ok(permissions.check(self.somebody.principal(), &of)?.is_allowed())
    }

    /// Like `has`, given the grant `held` that [`Near::any`] found. Grants are inherited from directories,
    /// and stronger relations imply weaker ones. That settles most checks without a search.
    pub fn has_by(&self, held: &Userset, relation: Relation, now_ms: u64) -> Result<bool, RowsError> {
        let is_below = held.relation <= relation && self.is_granted(&held.object);
        Ok(is_below || self.has(relation, now_ms)?)
    }

    /// Whether a principal that was denied the requested access may still see the first step.
    fn is_seen_by(&self, held: &Userset, now_ms: u64) -> Result<bool, RowsError> {
        // Older versions searched for `held` again, and could miss it among very many other grants.
        match version_in_use(self.rows, u8::MAX)? < BOUNDED_SINCE {
            true => self.has(Relation::VIEWER, now_ms),
            false => self.has_by(held, Relation::VIEWER, now_ms),
        }
    }

    /// Finds a grant of `relation`, or a stronger one, that the principal holds on any entry of the tree.
    pub fn any(&self, relation: Relation, now_ms: u64) -> Result<Option<Userset>, RowsError> {
        let (mut found, mut seen) = (None, 0);
        for (holder, subject) in self.somebody.subjects() {
            let range = grants::held_by(holder, self.tenant, &subject);
            self.rows.walk(&range, Order::Forward, &mut |key, value| {
                let (_, tuple) = grants::holding(key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
                if tuple.of.relation == Relation::MEMBER {
                    return Ok(Walk::Seek(grants::memberships(holder, &subject).end));
                }
                // Tuples sort by relation, strongest first.
                if tuple.of.relation > relation || seen == PERMISSION_BREADTH_MAX {
                    return Ok(Walk::Stop);
                }
                seen += 1;
                let holds = Grant { expires_ms: HeldRow::decode(value)?.expires_ms }.holds(now_ms);
                found = holds.then_some(tuple.of);
                Ok(if holds { Walk::Stop } else { Walk::On })
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }
}

/// Whether the keys and managers of `home` have `relation`, without expiry, to a path in another tenant's
/// tree.
pub(crate) fn is_open_to(
    rows: &dyn Rows,
    (tenant, path): (TenantId, &str),
    home: TenantId,
    relation: Relation,
) -> Applied<bool> {
    let all = Somebody::named(rows, home, Subject::Set(members_of(home)))?;
    let near = Near::of(rows, tenant, &all);
    Ok(near.at(EntryPath::parse(path)?, true)?.has(relation, u64::MAX)?)
}

/// The set of principals that act for a tenant: its own keys and its managers.
pub(super) fn members_of(tenant: TenantId) -> Userset {
    let object = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
    Userset { object, relation: Relation::MEMBER }
}

/// Returns the existing entries at a path and its ancestors, from the innermost outwards. A directory may be
/// named without its slash.
pub(super) fn around(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'_>,
    itself: bool,
) -> Result<Vec<(String, EntryRow)>, RowsError> {
    let text = path.as_str();
    let mut found = Vec::new();
    let mut look = |name: String| -> Result<bool, RowsError> {
        let row = entry_at(rows, tenant, &name)?;
        found.extend(row.map(|row| (name, row)));
        Ok(!found.is_empty())
    };
    // A name belongs to either a file or a directory, never both.
    if itself && !look(text.to_owned())? && !path.is_directory() {
        look(format!("{text}/"))?;
    }
    for parent in path.parents() {
        look(parent.to_owned())?;
    }
    if !path.is_root() {
        look(String::new())?;
    }
    Ok(found)
}

impl Tuples for Near<'_> {
    type Error = RowsError;

    fn find(&self, tuple: &Tuple) -> Result<Option<Grant>, RowsError> {
        // Tenant membership is implied by the token and has no row. Groups were resolved beforehand.
        if let Some(is_member) = self.somebody.is_member(&tuple.of, &tuple.subject) {
            return Ok(is_member.then(Grant::default));
        }
        if !self.is_granted(&tuple.of.object) {
            return Ok(None);
        }
        self.stored(tuple)
    }

    fn subjects(
        &self,
        of: &Userset,
        which: Which,
        after: Option<&Subject>,
        max: usize,
        page: &mut Vec<(Subject, Grant)>,
    ) -> Result<(), RowsError> {
        if of.relation == Relation::PARENT {
            let place = self.steps.iter().position(|step| step.id == of.object.id);
            let parent = place.and_then(|place| self.steps.get(place + 1)).filter(|_| after.is_none());
            let subject = |step: &Step| Subject::Object(Object { kind: Kind::Entry, id: step.id });
            page.extend(parent.map(|step| (subject(step), Grant::default())));
            return Ok(());
        }
        // Look up only this principal's subjects, so that a check's cost does not depend on the number of
        // grantees.
        if !self.is_granted(&of.object) {
            return Ok(());
        }
        let mut is_over = false;
        for (_, subject) in self.somebody.subjects() {
            let is_wanted = which == Which::All || !matches!(subject, Subject::Principal(_));
            if !is_wanted || page.len() >= max || after.is_some_and(|after| *after >= subject) {
                continue;
            }
            // Only groups can be numerous, so only they use the read budget. The model has no exclusions, so
            // skipping a group never grants access.
            if matches!(subject, Subject::Set(set) if set.object.kind == Kind::Group) {
                is_over = is_over || !self.somebody.looks.take(self.rows)?;
                if is_over {
                    continue;
                }
            }
            page.extend(self.stored(&Tuple { of: *of, subject })?.map(|grant| (subject, grant)));
        }
        Ok(())
    }
}

impl Near<'_> {
    fn stored(&self, tuple: &Tuple) -> Result<Option<Grant>, RowsError> {
        let row: Option<GrantRow> = read(self.rows, &grants::grant(self.tenant, tuple))?;
        Ok(row.map(|row| Grant { expires_ms: row.expires_ms }))
    }

    fn is_granted(&self, object: &Object) -> bool {
        object.kind == Kind::Entry && self.steps.iter().any(|step| step.id == object.id && step.is_granted)
    }
}
