//! Whether somebody may do something in the tree of another tenant. Asked in the snapshot, or in the command, of what is to be done.
//!
//! Whoever may not is told the same as where there is no such tenant, before anything of the tree is looked at. A user who does not manage
//! his tenant is such a guest in its tree, too.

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

/// None would be a mistake in the model, which a test of it finds: then nobody is let in.
static MODEL: LazyLock<Option<Model>> = LazyLock::new(|| haystore().ok());

const LIMITS: Limits =
    Limits { depth: PERMISSION_DEPTH_MAX, breadth: PERMISSION_BREADTH_MAX, reads: PERMISSION_READS_MAX };

/// Who asks, and in whose tree. A guest may do nothing yet: see [`Visitor::may`].
#[derive(Debug, Clone, Copy)]
pub struct Visitor {
    /// The principal, with the tenant whose tree is meant.
    pub who: TokenRow,
    /// The guest's own tenant. None: the tree is open to the principal anyway.
    pub guest_of: Option<TenantId>,
}

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'p> {
    /// To see what is at a path, or below it.
    Read(&'p str),
    /// To change what is at a path, or to put something there.
    Write(&'p str),
    /// To take what is at a path away from there, or to put something in its place: that changes the directory around it.
    Replace(&'p str),
    /// To let others.
    Share(&'p str),
    /// A part of what was begun for some path: its gateway knows ids that nobody can guess.
    Part(Relation),
    /// To see to what others do there, as its tenant: with a key of its own, or as a manager. A shared namespace is managed by the tenants that own it.
    Manage,
}

impl<'p> Need<'p> {
    /// What a command needs, each for itself. None: it is not for guests.
    fn of(action: &'p Action) -> [Option<Self>; 2] {
        let one = |need| [Some(need), None];
        match action {
            Action::PutFile(put) | Action::PutStaged(PutStaged { file: put, .. }) => {
                one(Self::Write(&put.path))
            }
            // What it is made of is looked at by itself.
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
            // What leaves a tree by a reference, or comes into it, is for its own tenant to say.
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

/// Finds out who asks, and in whose tree.
///
/// # Errors
/// `unauthenticated`; `not_found` where an administrator names a tenant that is not there.
pub fn visit(rows: &dyn Rows, caller: impl Into<Caller>) -> Applied<Visitor> {
    let Caller { token, tree } = caller.into();
    let who = authenticate(rows, &token)?;
    let Some(tree) = tree.filter(|tree| *tree != who.tenant) else {
        return Ok(Visitor { who, guest_of: who.is_members().then_some(who.tenant) });
    };
    let guest_of = (!who.administrator).then_some(who.tenant);
    if guest_of.is_none() && rows.get(&keys::tenant(tree))?.is_none() {
        return not_open();
    }
    Ok(Visitor { who: TokenRow { tenant: tree, ..who }, guest_of })
}

/// The principal behind a caller's token, in the tree that the caller names. For what is not for guests.
///
/// # Errors
/// As [`visit`]; `not_found` to guests, whether or not there is such a tenant.
pub fn enter(rows: &dyn Rows, caller: impl Into<Caller>) -> Applied<TokenRow> {
    let visitor = visit(rows, caller)?;
    visitor.is_no_guest()?;
    Ok(visitor.who)
}

/// As [`enter`], and lets guests in who may do what is needed.
///
/// # Errors
/// As [`enter`] and [`Visitor::may`].
pub fn enter_for(rows: &dyn Rows, caller: impl Into<Caller>, need: Need<'_>) -> Applied<TokenRow> {
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, need)?;
    Ok(visitor.who)
}

fn not_open<T>() -> Applied<T> {
    refuse(ErrorCode::NotFound, "no tree of that tenant is open to this token")
}

impl Visitor {
    /// Whether he comes from another tenant, and is not an administrator.
    pub fn is_stranger(&self) -> bool {
        self.guest_of.is_some() && !self.is_at_home()
    }

    /// Whether the visitor is one who does not manage the tenant whose tree it is.
    fn is_at_home(&self) -> bool {
        self.guest_of == Some(self.who.tenant)
    }

    /// Refuses what is not for guests.
    fn is_no_guest(&self) -> Applied<()> {
        match self.guest_of {
            None => Ok(()),
            Some(_) if self.is_at_home() => acts_for_tenant(&self.who),
            Some(_) => not_open(),
        }
    }

    /// Refuses those who do not manage the tree.
    fn manages(&self, rows: &dyn Rows) -> Applied<()> {
        match self.guest_of {
            Some(home) if self.is_stranger() && is_owner(rows, self.who.tenant, home)? => {
                acts_for_tenant(&self.who)
            }
            _ => self.is_no_guest(),
        }
    }

    /// What is told of a refusal. How much the tenant stores, and where directories went that were here, is nothing that a guest was granted.
    ///
    /// # Errors
    /// That of `result`.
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

    /// Whether a command may be done.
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
        // Whoever is an owner for a time would else give himself the place for ever.
        let last_ms = expires_ms.map_or(u64::MAX, |end| end.saturating_sub(1));
        match self.may(rows, Need::Share(path), last_ms) {
            Err(Refusal::Failure(_)) => refuse(
                ErrorCode::Forbidden,
                "you may let others in here for a time only: say an end that is not after your own",
            ),
            result => result,
        }
    }

    /// Whether more may come of an upload: only as long as its file may. Of a part of a file nobody knows yet where that will stand.
    fn may_go_on(&self, rows: &dyn Rows, id: UploadId, now_ms: u64) -> Applied<()> {
        let place = Place { tenant: self.who.tenant, principal: self.who.principal, id };
        match read::<UploadRow>(rows, &place.upload())? {
            Some(row) if !row.file.path.is_empty() => self.may(rows, Need::Write(&row.file.path), now_ms),
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses other tenants the names of users and groups: who belongs to a tenant is not theirs to find out.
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

    /// Whether something may be done now.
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
        // While directories are being moved their rows stand elsewhere. Of who may not, nothing is remembered.
        if let (Some((path, sight)), None, false) = (read, sees, tree.is_moving()) {
            rows.note_sight(sight, self.sees_for_good(&tree, home, path)?);
        }
        Ok(())
    }

    /// Whether something may be done. `rows`: with each entry of the tree under its path.
    ///
    /// # Errors
    /// `not_found` to a guest who may see nothing there; `forbidden` to one who may see it, and no more.
    pub(crate) fn may(&self, rows: &dyn Rows, need: Need<'_>, now_ms: u64) -> Applied<()> {
        let Some(home) = self.guest_of else { return Ok(()) };
        if need == Need::Manage {
            return self.manages(rows);
        }
        let tenant = self.who.tenant;
        let somebody = self.somebody(rows, home, (need.relation(), now_ms))?;
        let near = Near::of(rows, tenant, &somebody);
        // Most who ask have nothing there at all, and learn nothing from how long the answer takes.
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

    /// By which names tuples of the tree may speak of the visitor, who comes from `home`. In a shared namespace they speak of tenants alone. A user may do
    /// what his tenant may, as far as he may do the same with the mount in its tree.
    ///
    /// # Errors
    /// As [`Visitor::may`], of the mount.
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

/// An entry on the way from a path to the root.
#[derive(Debug, Clone, Copy)]
struct Step {
    id: Id,
    /// Whether tuples may name it.
    is_granted: bool,
}

/// The tuples that matter for one principal and one path: those that are stored, who is whose, and what is in what.
pub(super) struct Near<'r> {
    rows: &'r dyn Rows,
    tenant: TenantId,
    somebody: &'r Somebody,
    /// From the path, or the directory in which it would be, up to the root.
    steps: Vec<Step>,
}

impl<'r> Near<'r> {
    /// Those of somebody in the tree of `tenant`, before a path is known.
    pub fn of(rows: &'r dyn Rows, tenant: TenantId, somebody: &'r Somebody) -> Self {
        Self { rows, tenant, somebody, steps: Vec::new() }
    }

    /// The same around a path. `itself`: not only the directories above it.
    pub fn at(&self, path: EntryPath<'_>, itself: bool) -> Result<Self, RowsError> {
        let found = around(self.rows, self.tenant, path, itself)?;
        let steps =
            found.iter().map(|(_, row)| Step { id: Id(*row.id.as_bytes()), is_granted: row.is_granted() });
        Ok(Self { steps: steps.collect(), ..*self })
    }

    /// Whether the principal has a relation to the first step.
    pub fn has(&self, relation: Relation, now_ms: u64) -> Result<bool, RowsError> {
        let (Some(model), Some(first)) = (MODEL.as_ref(), self.steps.first()) else { return Ok(false) };
        let of = Userset { object: Object { kind: Kind::Entry, id: first.id }, relation };
        let permissions = Permissions { model, tuples: self, now_ms, limits: LIMITS };
        Ok(permissions.check(self.somebody.principal(), &of)?.is_allowed())
    }

    /// The same where [`Near::any`] gave `held`. Directories pass their rights down, and the stronger ones hold the weaker: for most that is all, and
    /// takes no search.
    pub fn has_by(&self, held: &Userset, relation: Relation, now_ms: u64) -> Result<bool, RowsError> {
        let is_below = held.relation <= relation && self.is_granted(&held.object);
        Ok(is_below || self.has(relation, now_ms)?)
    }

    /// Whether the principal, who may not do what he wants, may see the first step.
    fn is_seen_by(&self, held: &Userset, now_ms: u64) -> Result<bool, RowsError> {
        // Before, `held` was searched for once more, and not found behind very many others.
        match version_in_use(self.rows, u8::MAX)? < BOUNDED_SINCE {
            true => self.has(Relation::VIEWER, now_ms),
            false => self.has_by(held, Relation::VIEWER, now_ms),
        }
    }

    /// A relation, or a stronger one, that the principal has to anything in the tree.
    pub fn any(&self, relation: Relation, now_ms: u64) -> Result<Option<Userset>, RowsError> {
        let (mut found, mut seen) = (None, 0);
        for (holder, subject) in self.somebody.subjects() {
            let range = grants::held_by(holder, self.tenant, &subject);
            self.rows.walk(&range, Order::Forward, &mut |key, value| {
                let (_, tuple) = grants::holding(key).ok_or_else(|| RowsError::cut_short(Family::Held))?;
                if tuple.of.relation == Relation::MEMBER {
                    return Ok(Walk::Seek(grants::memberships(holder, &subject).end));
                }
                // The strongest come first.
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

/// Whether all who act for `home` have a relation to what is at a path of another tenant's tree, and until somebody revokes it.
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

/// All who act for a tenant: who have a key of its own, and its managers.
pub(super) fn members_of(tenant: TenantId) -> Userset {
    let object = Object { kind: Kind::Tenant, id: Id(*tenant.as_bytes()) };
    Userset { object, relation: Relation::MEMBER }
}

/// What is there of a path and the directories above it, from the innermost outwards. A directory may be named without its slash.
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
    // A name is a file's or a directory's, and never both.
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
        // A key is its tenant's, and no row says so once more. Groups were looked for before.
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
        // What names others is not looked at: a check costs the same, however many are let in.
        if !self.is_granted(&of.object) {
            return Ok(());
        }
        let mut is_over = false;
        for (_, subject) in self.somebody.subjects() {
            let is_wanted = which == Which::All || !matches!(subject, Subject::Principal(_));
            if !is_wanted || page.len() >= max || after.is_some_and(|after| *after >= subject) {
                continue;
            }
            // Of all that he is only groups may be many. The model excludes nobody: what is not looked at any more lets nobody in.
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
