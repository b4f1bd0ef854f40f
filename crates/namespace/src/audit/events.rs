//! Builds the audit events for completed and denied actions. Events never contain tokens or token hashes.

use hay_common::audit::{Action, CLUSTER, Chain, Denied, Event, Outcome, Stream};
use hay_common::date::rfc3339;
use hay_common::ids::{BackupId, EntryId, TenantId};

use super::denials::{Attempt, Denial, DenialLog, Target};
use super::{CLOSED_MOUNTS_SINCE, GUEST_CHANGES_SINCE, GUESTS_SINCE, GuestRead, ReadBy, SINCE, record_some};
use crate::apply::Context;
use crate::chunking::SetChunking;
use crate::command::{Action as Wanted, Change, ClientCommand, Reply, TokenHash};
use crate::encryption::SetEncryption;
use crate::limits::AUDIT_GUESTS_KEPT_MAX;
use crate::people::{Named, PeopleChange, is_of_user};
use crate::permissions::{Permit, PermitChange};
use crate::rows::RowsError;
use crate::schema::keys;
use crate::schema::spaces::{self, SpaceRow};
use crate::schema::values::{Access, Answer, KeyRow, Quota, Role, Sort, TenantRow, TokenRow};
use crate::spaces::{ChangeSpace, NewMember, SpaceDeed};
use crate::staging::PutStaged;
use crate::tenants::NewKey;
use crate::uploads::{CompleteCut, CompleteUpload, Uploading};

/// Returns an event for a successful action, with no principal, entry or detail.
fn deed(action: Action, object: String) -> Event {
    Event {
        principal: None,
        action,
        object,
        entry: None,
        detail: String::new(),
        outcome: Outcome::Done,
        count: 1,
        request: None,
        other: None,
    }
}

/// Attributes the event to `who` and assigns it to the chain of the affected tenant.
fn done_by(
    context: &Context<'_, '_>,
    who: Option<&TokenRow>,
    (tenant, event): (TenantId, Event),
) -> (Chain, Event) {
    let request = context.asked_by.and_then(|(_, request)| request);
    let principal = who.map(|who| who.principal);
    let other = who.map(|who| who.tenant).filter(|own| *own != tenant);
    (Chain { tenant, stream: Stream::Deeds }, Event { principal, request, other, ..event })
}

/// Returns the event for an administrative change made by `who`. Call this before applying the change, which
/// may delete rows that the event names.
pub fn of_change(
    context: &Context<'_, '_>,
    who: &TokenRow,
    change: &Change,
) -> Result<(Chain, Event), RowsError> {
    let name_of = |tenant: &TenantId| -> Result<String, RowsError> {
        let row = context.read::<TenantRow>(&keys::tenant(*tenant))?;
        Ok(row.map(|row| row.name).unwrap_or_default())
    };
    // Set for changes that a tenant's managers can also make, without limit. These go to the permissions
    // stream.
    let mut is_of_users = false;
    let space: Option<TenantId>;
    let (tenant, event) = match change {
        Change::CreateTenant { name, tenant, .. } => (tenant, deed(Action::CreateTenant, name.clone())),
        Change::DeleteTenant { tenant } => (tenant, deed(Action::DeleteTenant, name_of(tenant)?)),
        Change::SuspendTenant { tenant } => (tenant, deed(Action::SuspendTenant, name_of(tenant)?)),
        Change::ResumeTenant { tenant } => (tenant, deed(Action::ResumeTenant, name_of(tenant)?)),
        Change::RenameTenant { tenant, name } => {
            let detail = format!("to {name}");
            (tenant, Event { detail, ..deed(Action::RenameTenant, name_of(tenant)?) })
        }
        Change::CreateKey { tenant, name, principal, access, .. } => {
            let detail = format!("principal {principal} may {}", may(*access));
            (tenant, Event { detail, ..deed(Action::CreateKey, name.clone()) })
        }
        Change::MakeKey(NewKey { tenant, name, user, principal, access, secret, .. }) => {
            is_of_users = user.is_some();
            let whose = match user {
                Some(user) => format!("user {user}"),
                None => format!("principal {principal}"),
            };
            let detail = format!("{whose} may {}, access key {}", may(*access), secret.id.0.simple());
            (tenant, Event { detail, ..deed(Action::CreateKey, name.clone()) })
        }
        Change::RevokeKey { tenant, name } | Change::RotateKey { tenant, name, .. } => {
            let row = context.read::<KeyRow>(&keys::tenant_key(*tenant, name))?;
            is_of_users = match &row {
                Some(row) => is_of_user(context.batch, *tenant, row)?,
                None => false,
            };
            let whose = row.map(|row| format!("principal {}", row.principal)).unwrap_or_default();
            let (action, detail) = match change {
                Change::RotateKey { secret, .. } => {
                    (Action::RotateKey, format!("{whose}, access key {}", secret.id.0.simple()))
                }
                _ => (Action::RevokeKey, whose),
            };
            (tenant, Event { detail, ..deed(action, name.clone()) })
        }
        Change::People { tenant, change } => {
            is_of_users = true;
            (tenant, of_people(change))
        }
        Change::Space(wanted) => {
            is_of_users = true;
            let named = context.read::<SpaceRow>(&spaces::space(&wanted.name))?.map(|row| row.id);
            let is_apart = context.version >= CLOSED_MOUNTS_SINCE;
            space = match (&wanted.deed, named) {
                (SpaceDeed::Create(new), _) => Some(new.id),
                // Removing a closed mount does not affect the namespace that now has the same name.
                (SpaceDeed::Leave, Some(id))
                    if is_apart && !context.exists(&spaces::member(id, who.tenant))? =>
                {
                    None
                }
                (_, named) => named,
            };
            // Without a namespace, the caller either changes its own tree or is refused.
            let own = if is_apart { &who.tenant } else { &CLUSTER };
            (space.as_ref().unwrap_or(own), of_space(wanted))
        }
        Change::Encryption(SetEncryption { tenant, path, encryption, .. }) => {
            let detail =
                encryption.map_or_else(|| "as above".to_owned(), |encryption| encryption.to_string());
            (tenant, Event { detail, ..deed(Action::SetEncryption, path.clone()) })
        }
        Change::Chunking(SetChunking { tenant, path, chunking }) => {
            let detail = chunking.map_or_else(|| "as above".to_owned(), |chunking| chunking.to_string());
            (tenant, Event { detail, ..deed(Action::SetChunking, path.clone()) })
        }
        Change::SetCharging { mode } => (&CLUSTER, deed(Action::SetCharging, mode.to_string())),
        Change::SetQuota { tenant, quota } => {
            (tenant, Event { detail: limits(quota), ..deed(Action::SetQuota, name_of(tenant)?) })
        }
    };
    let told = done_by(context, Some(who), (*tenant, event));
    Ok(if is_of_users { of_permissions(told) } else { told })
}

fn may(access: Access) -> &'static str {
    match access {
        Access::Read => "read",
        Access::Write => "write",
    }
}

fn of_permissions((chain, event): (Chain, Event)) -> (Chain, Event) {
    (Chain { stream: Stream::Permissions, ..chain }, event)
}

fn of_people(change: &PeopleChange) -> Event {
    let (action, object, detail) = match change {
        PeopleChange::Create { id, name, sort } => {
            let (action, role) = match sort {
                Sort::User(role) => (Action::CreateUser, role_name(*role)),
                Sort::Group => (Action::CreateGroup, "group"),
            };
            (action, name, format!("{role}, principal {id}"))
        }
        PeopleChange::Delete(Named::User(name)) => (Action::DeleteUser, name, String::new()),
        PeopleChange::Delete(Named::Group(name)) => (Action::DeleteGroup, name, String::new()),
        PeopleChange::SetRole { user, role } => (Action::SetRole, user, role_name(*role).to_owned()),
        PeopleChange::AddMember { group, member } => (Action::AddMember, group, member.to_string()),
        PeopleChange::RemoveMember { group, member } => (Action::RemoveMember, group, member.to_string()),
        PeopleChange::AddIdentity { user, identity } | PeopleChange::RemoveIdentity { user, identity } => {
            let is_new = matches!(change, PeopleChange::AddIdentity { .. });
            let action = if is_new { Action::AddIdentity } else { Action::RemoveIdentity };
            (action, user, format!("{} of {}", identity.subject, identity.issuer))
        }
    };
    Event { detail, ..deed(action, object.clone()) }
}

fn of_space(wanted: &ChangeSpace) -> Event {
    let may = |member: &NewMember| match member.relation {
        Some(relation) => format!("tenant {} as {relation}", member.tenant),
        None => format!("tenant {}", member.tenant),
    };
    let (action, detail) = match &wanted.deed {
        SpaceDeed::Create(new) => {
            let members: Vec<_> = new.members.iter().map(may).collect();
            (Action::CreateNamespace, format!("{} for {}", new.default, members.join(", ")))
        }
        SpaceDeed::Delete => (Action::DeleteNamespace, String::new()),
        SpaceDeed::Admit { member, .. } => (Action::JoinNamespace, may(member)),
        SpaceDeed::Join { .. } => (Action::JoinNamespace, String::new()),
        SpaceDeed::Dismiss { member } => (Action::LeaveNamespace, format!("tenant {member}")),
        SpaceDeed::Leave => (Action::LeaveNamespace, String::new()),
    };
    Event { detail, ..deed(action, wanted.name.clone()) }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Member => "member",
        Role::Manager => "manager",
    }
}

fn limits(quota: &Quota) -> String {
    let Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = *quota;
    let all = [
        ("hard_bytes", hard_bytes),
        ("soft_bytes", soft_bytes),
        ("hard_objects", hard_objects),
        ("soft_objects", soft_objects),
    ];
    let set = all.into_iter().filter_map(|(name, limit)| limit.map(|limit| format!("{name} {limit}")));
    let set = set.collect::<Vec<_>>().join(", ");
    if set.is_empty() { "no limits".to_owned() } else { set }
}

/// Returns the caller's token row with the caller's own tenant. For commands in another tenant's tree, the
/// usual row names that tenant instead.
fn asking(context: &Context<'_, '_>) -> Result<Option<TokenRow>, RowsError> {
    match context.asked_by {
        Some((by, _)) => context.read(&keys::token(&by)),
        None => Ok(None),
    }
}

/// Returns the caller's tenant if it differs from `tree`, as it does for an administrator.
pub fn asked_from(context: &Context<'_, '_>, tree: TenantId) -> Result<Option<TenantId>, RowsError> {
    let by = if context.version < GUESTS_SINCE { None } else { asking(context)? };
    Ok(by.map(|by| by.tenant).filter(|own| *own != tree))
}

/// Returns the event for beginning or releasing a backup.
pub fn of_backup(
    context: &Context<'_, '_>,
    action: Action,
    id: BackupId,
) -> Result<(Chain, Event), RowsError> {
    Ok(done_by(context, asking(context)?.as_ref(), (CLUSTER, deed(action, id.to_string()))))
}

/// Returns the event for granting or revoking a permission in the tree of `tenant`.
pub fn of_permit(
    context: &Context<'_, '_>,
    (tenant, entry): (TenantId, EntryId),
    wanted: &Permit,
) -> Result<(Chain, Event), RowsError> {
    let (action, detail) = match wanted.change {
        PermitChange::Grant { relation, expires_ms } => {
            let end = expires_ms.map(|ms| format!(" until {}", rfc3339(ms))).unwrap_or_default();
            (Action::GrantPermission, format!("{relation} to {}{end}", wanted.to))
        }
        PermitChange::Revoke { relation: Some(relation) } => {
            (Action::RevokePermission, format!("{relation} of {}", wanted.to))
        }
        PermitChange::Revoke { relation: None } => {
            (Action::RevokePermission, format!("all of {}", wanted.to))
        }
    };
    let event = Event { entry: Some(entry), detail, ..deed(action, wanted.path.clone()) };
    Ok(of_permissions(done_by(context, asking(context)?.as_ref(), (tenant, event))))
}

/// Returns the event for a share operation, in the chain of `tenant`. `object` names the target, `entry` is
/// its entry, and `detail` is free text.
pub fn of_share(
    context: &Context<'_, '_>,
    who: &TokenRow,
    (tenant, other): (TenantId, Option<TenantId>),
    (action, (object, entry, detail)): (Action, (String, Option<EntryId>, String)),
) -> (Chain, Event) {
    let event = Event { entry, detail, ..deed(action, object) };
    let (chain, event) = done_by(context, Some(who), (tenant, event));
    (Chain { stream: Stream::Shares, ..chain }, Event { other: other.or(event.other), ..event })
}

/// Returns the event for an administrator token that a filer registered at startup.
pub fn new_administrator(row: &TokenRow) -> (Chain, Event) {
    let detail = format!("principal {} administers the cluster: a filer's start brought it", row.principal);
    let event = Event { detail, ..deed(Action::CreateKey, String::new()) };
    (Chain { tenant: row.tenant, stream: Stream::Deeds }, event)
}

/// Records an action by another tenant in the audit log of `tree`. Returns whether a record was written.
fn note_guest(
    context: &mut Context<'_, '_>,
    (by, tree): (TokenHash, TenantId),
    event: Event,
) -> Result<bool, RowsError> {
    if context.version < GUESTS_SINCE || !context.exists(&keys::tenant(tree))? {
        return Ok(false);
    }
    let who = context.read::<TokenRow>(&keys::token(&by))?.filter(|who| who.tenant != tree);
    if who.is_some() {
        let (chain, event) = done_by(context, who.as_ref(), (tree, event));
        // Writes have their own stream, or a caller could evict the records of its reads by writing.
        let is_apart = event.action == Action::Write && context.version >= GUEST_CHANGES_SINCE;
        let stream = if is_apart { Stream::GuestChanges } else { Stream::Guests };
        let chain = Chain { stream, ..chain };
        record_some(context, (chain, event), AUDIT_GUESTS_KEPT_MAX)?;
    }
    Ok(who.is_some())
}

/// Records a cross-tenant read.
pub fn note_read(context: &mut Context<'_, '_>, read: &GuestRead) -> Result<Reply, RowsError> {
    let event = Event { entry: Some(read.entry), ..deed(Action::Read, read.path.clone()) };
    let is_told = match context.asked_by {
        Some((by, _)) => note_guest(context, (by, read.tree), event)?,
        None => false,
    };
    Ok(Reply::Swept { done: is_told.into(), more: false })
}

/// Records a batch of cross-tenant reads in one tree.
pub fn note_reads(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    reads: &[ReadBy],
) -> Result<Reply, RowsError> {
    let mut done = 0;
    for ReadBy { by, request, path, entry } in reads {
        context.asked_by = Some((*by, *request));
        let event = Event { entry: Some(*entry), ..deed(Action::Read, path.clone()) };
        done += u64::from(note_guest(context, (*by, tree), event)?);
    }
    Ok(Reply::Swept { done, more: false })
}

/// Records a cross-tenant change to `tree`, based on the command and its reply.
pub fn note_change(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    (command, answer): (&ClientCommand, &Answer),
) -> Result<(), RowsError> {
    if matches!(answer, Answer::Directory { created: false, .. }) && context.version >= GUEST_CHANGES_SINCE {
        return Ok(());
    }
    let (path, detail) = match &command.action {
        Wanted::PutFile(put) | Wanted::PutStaged(PutStaged { file: put, .. }) => {
            (&put.path, "stored".to_owned())
        }
        Wanted::Upload(
            Uploading::Complete(CompleteUpload { path, .. })
            | Uploading::CompleteCut(CompleteCut { path, .. }),
        ) => (path, "stored".to_owned()),
        Wanted::Upload(Uploading::Join(join)) => (&join.file.path, "stored".to_owned()),
        Wanted::Compose(compose) => (&compose.file.path, "stored".to_owned()),
        Wanted::MakeDirectory(make) => (&make.path, "made".to_owned()),
        // The directory has been renamed in the meantime.
        Wanted::DeleteRest(..) if matches!(answer, Answer::Deleted { removed: 0, .. }) => return Ok(()),
        Wanted::Delete(delete) | Wanted::DeleteRest(_, delete) => (&delete.path, "removed".to_owned()),
        Wanted::Rename(rename) => (&rename.from, format!("renamed to {}", rename.to)),
        // An upload is recorded only when it becomes a file. The other actions write their own records.
        Wanted::AddReferences(_)
        | Wanted::AbandonManifest { .. }
        | Wanted::Discard(_)
        | Wanted::ReportDamaged { .. }
        | Wanted::Administer(_)
        | Wanted::Permit(_)
        | Wanted::Upload(_)
        | Wanted::Sharing(_) => return Ok(()),
    };
    let event = Event { detail, ..deed(Action::Write, path.clone()) };
    note_guest(context, (command.token, tree), event).map(drop)
}

/// Records denials, each in the log of the token's tenant, or in the cluster's log if the token is unknown. A
/// chain with more than `kept_max` records drops its oldest.
pub fn note_denials(
    context: &mut Context<'_, '_>,
    denied: &[Denied<TokenHash>],
    kept_max: u32,
) -> Result<Reply, RowsError> {
    if context.version < SINCE {
        return Ok(Reply::Swept { done: 0, more: false });
    }
    for Denied { who, action, outcome, count, object } in denied {
        let who = match who {
            Some(token) => context.read::<TokenRow>(&keys::token(token))?,
            None => None,
        };
        let chain = Chain { tenant: who.as_ref().map_or(CLUSTER, |who| who.tenant), stream: Stream::Denials };
        let principal = who.map(|who| who.principal);
        let event = deed(*action, object.clone());
        let event = Event { principal, outcome: *outcome, count: *count, ..event };
        record_some(context, (chain, event), kept_max)?;
    }
    Ok(Reply::Swept { done: denied.len() as u64, more: false })
}

/// Like [`note_denials`], but also for owners' logs. An owner sees the path in its own tree and the caller's
/// ids. A caller sees the tree only as it addressed it.
pub fn record_denials(
    context: &mut Context<'_, '_>,
    denials: &[Denial],
    kept_max: u32,
) -> Result<Reply, RowsError> {
    for Denial { group, count, path } in denials {
        let who = match &group.who {
            Some(token) => context.read::<TokenRow>(&keys::token(token))?,
            None => None,
        };
        let home = who.map(|who| who.tenant);
        let mut details = Vec::from_iter((group.attempt == Attempt::Delete).then_some("delete"));
        let (tenant, object, other) = match &group.log {
            DenialLog::Owner(tree) => {
                if home == Some(*tree) || !context.exists(&keys::tenant(*tree))? {
                    continue;
                }
                (*tree, path.clone(), home)
            }
            DenialLog::Caller(target) => {
                details.extend((*target == Target::Various).then_some("in various trees"));
                (home.unwrap_or(CLUSTER), denied_object(context, target, path)?, None)
            }
        };
        let event = Event {
            principal: who.map(|who| who.principal),
            detail: details.join(", "),
            outcome: group.outcome,
            count: *count,
            other,
            ..deed(group.attempt.action(), object)
        };
        record_some(context, (Chain { tenant, stream: Stream::Denials }, event), kept_max)?;
    }
    Ok(Reply::Swept { done: denials.len() as u64, more: false })
}

/// Returns a denied path as the caller would write it.
fn denied_object(context: &Context<'_, '_>, target: &Target, path: &str) -> Result<String, RowsError> {
    Ok(match target {
        Target::Own => path.to_owned(),
        Target::Named(name) => format!("tenant:{name}/{path}"),
        Target::Opened(tree) => match context.read::<TenantRow>(&keys::tenant(*tree))? {
            Some(row) if row.is_space() => format!("{}/{path}", row.name),
            Some(row) => format!("tenant:{}/{path}", row.name),
            None => format!("tenant:{tree}/{path}"),
        },
        Target::Various => String::new(),
    })
}
