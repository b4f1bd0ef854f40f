//! Builds the audit events for completed and denied actions. Events never contain tokens or token hashes.

use hay_common::audit::{Action, CLUSTER, Chain, Denied, Event, Outcome, Stream};
use hay_common::date::rfc3339;
use hay_common::ids::{BackupId, EntryId, TenantId};
use hay_metadata::permissions::{PermissionChange, SetPermission};
use sha2::{Digest, Sha256};

use super::{CROSS_TENANT_SINCE, CROSS_TENANT_WRITES_SINCE, SINCE, record_bounded};
use crate::command::denials::{Attempt, Denial, DenialLog, Target};
use crate::command::description::{Record, Written};
use crate::command::{AuditedRead, Context, CrossTenantRead, Reply, TokenHash};
use crate::limits::{AUDIT_CROSS_TENANT_KEPT_MAX, AUDIT_DETAIL_BYTES_MAX, AUDIT_SHARES_KEPT_MAX};
use crate::rows::RowsError;
use crate::schema::keys;
use crate::schema::values::{Answer, TenantRow, TokenRow};

/// Returns an event for a successful action, with no principal, entry or detail.
pub fn new_event(action: Action, object: String) -> Event {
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

/// Attributes the event to `auth` and assigns it to the chain of the affected tenant.
pub fn attribute_to(
    context: &Context<'_, '_>,
    auth: Option<&TokenRow>,
    tenant: TenantId,
    event: Event,
) -> (Chain, Event) {
    let request = context.audited_caller.and_then(|(_, request)| request);
    let principal = auth.map(|auth| auth.principal);
    let other = auth.map(|auth| auth.tenant).filter(|caller_tenant| *caller_tenant != tenant);
    (Chain { tenant, stream: Stream::Admin }, Event { principal, request, other, ..event })
}

pub fn in_permissions_stream(chain: Chain) -> Chain {
    Chain { stream: Stream::Permissions, ..chain }
}

/// Returns the caller's token row with the caller's own tenant. For commands in another tenant's tree, the
/// row passed to the operation has the tree's tenant instead.
fn caller_row(context: &Context<'_, '_>) -> Result<Option<TokenRow>, RowsError> {
    match context.audited_caller {
        Some((token, _)) => context.read(&keys::token(&token)),
        None => Ok(None),
    }
}

/// Returns the caller's tenant if it differs from `tree`, as it does for an administrator.
pub fn foreign_caller_tenant(
    context: &Context<'_, '_>,
    tree: TenantId,
) -> Result<Option<TenantId>, RowsError> {
    let caller = if context.version < CROSS_TENANT_SINCE { None } else { caller_row(context)? };
    Ok(caller.map(|caller| caller.tenant).filter(|caller_tenant| *caller_tenant != tree))
}

/// Returns the event for beginning or releasing a backup.
pub fn backup_event(
    context: &Context<'_, '_>,
    action: Action,
    id: BackupId,
) -> Result<(Chain, Event), RowsError> {
    Ok(attribute_to(context, caller_row(context)?.as_ref(), CLUSTER, new_event(action, id.to_string())))
}

/// Returns the event for granting or revoking a permission in the tree of `tenant`.
pub fn permission_event(
    context: &Context<'_, '_>,
    tenant: TenantId,
    entry: EntryId,
    request: &SetPermission,
) -> Result<(Chain, Event), RowsError> {
    let (action, detail) = match request.change {
        PermissionChange::Grant { relation, expires_ms }
        | PermissionChange::GrantWithEarlier { relation, expires_ms } => {
            let end = expires_ms.map(|ms| format!(" until {}", rfc3339(ms))).unwrap_or_default();
            let earlier = match request.change {
                PermissionChange::GrantWithEarlier { .. } => ", with earlier snapshots and trash",
                _ => "",
            };
            (Action::GrantPermission, format!("{relation} to {}{end}{earlier}", request.to))
        }
        PermissionChange::Revoke { relation: Some(relation) } => {
            (Action::RevokePermission, format!("{relation} of {}", request.to))
        }
        PermissionChange::Revoke { relation: None } => {
            (Action::RevokePermission, format!("all of {}", request.to))
        }
    };
    let event = Event { entry: Some(entry), detail, ..new_event(action, request.path.clone()) };
    let (chain, event) = attribute_to(context, caller_row(context)?.as_ref(), tenant, event);
    Ok((in_permissions_stream(chain), event))
}

/// Records a share operation in the chain of `tenant`. `other` is the other tenant involved, if any.
pub fn record_share(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    other: Option<TenantId>,
    event: Event,
) -> Result<(), RowsError> {
    let (chain, event) = attribute_to(context, Some(auth), tenant, event);
    let event = Event { other: other.or(event.other), ..event };
    record_bounded(context, Chain { stream: Stream::Shares, ..chain }, event, AUDIT_SHARES_KEPT_MAX)
}

/// Returns the event for an administrator token that a filer registered at startup.
pub fn administrator_event(row: &TokenRow) -> (Chain, Event) {
    // This text is stored in the audit log and must not change. It means that the token was registered at
    // filer startup.
    let detail = format!("principal {} administers the cluster: a filer's start brought it", row.principal);
    let event = Event { detail, ..new_event(Action::CreateKey, String::new()) };
    (Chain { tenant: row.tenant, stream: Stream::Admin }, event)
}

/// Records an action by another tenant in the audit log of `tree`. Returns whether a record was written.
fn record_cross_tenant(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    tree: TenantId,
    event: Event,
) -> Result<bool, RowsError> {
    let Some(owner) =
        context.read::<TenantRow>(&keys::tenant(tree))?.filter(|_| context.version >= CROSS_TENANT_SINCE)
    else {
        return Ok(false);
    };
    // The lookup has found the file in an audited directory, which may have been renamed since.
    let includes_own = owner.is_audited && event.action == Action::Read;
    let auth =
        context.read::<TokenRow>(&keys::token(&token))?.filter(|auth| includes_own || auth.tenant != tree);
    let is_recorded = auth.is_some() || includes_own;
    if is_recorded {
        let (chain, event) = attribute_to(context, auth.as_ref(), tree, event);
        // Writes have their own stream, or a caller could evict the records of its reads by writing.
        let is_separate = event.action == Action::Write && context.version >= CROSS_TENANT_WRITES_SINCE;
        let stream = if is_separate { Stream::CrossTenantChanges } else { Stream::CrossTenantReads };
        let chain = Chain { stream, ..chain };
        let chain = if event.other.is_none() { super::for_audited_directory(context, chain) } else { chain };
        record_bounded(context, chain, event, AUDIT_CROSS_TENANT_KEPT_MAX)?;
    }
    Ok(is_recorded)
}

/// Records a read by another tenant, or in an audited directory.
pub fn record_read(context: &mut Context<'_, '_>, read: &CrossTenantRead) -> Result<Reply, RowsError> {
    let event = Event { entry: Some(read.entry), ..new_event(Action::Read, read.path.clone()) };
    let is_recorded = match context.audited_caller {
        Some((token, _)) => record_cross_tenant(context, token, read.tree, event)?,
        None => false,
    };
    Ok(Reply::Progress { done: is_recorded.into(), more: false })
}

/// Records a batch of cross-tenant reads in one tree.
pub fn record_reads(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    reads: &[AuditedRead],
    detail: &str,
) -> Result<Reply, RowsError> {
    let mut done = 0;
    for AuditedRead { token, request, path, entry } in reads {
        context.audited_caller = Some((*token, *request));
        let event =
            Event { entry: Some(*entry), detail: detail.to_owned(), ..new_event(Action::Read, path.clone()) };
        done += u64::from(record_cross_tenant(context, *token, tree, event)?);
    }
    Ok(Reply::Progress { done, more: false })
}

/// Marks the detail of a write that came through a link. Readers of the log look for this prefix.
pub fn describe_write(context: &Context<'_, '_>, detail: String) -> String {
    if context.is_link { format!("presigned URL: {detail}") } else { detail }
}

/// Records a cross-tenant change to `tree`, based on the action's description and its reply.
pub fn record_write(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    token: TokenHash,
    record: Record<'_>,
    answer: &Answer,
) -> Result<(), RowsError> {
    let Record::Write(path, written) = record else { return Ok(()) };
    if matches!(answer, Answer::Directory { created: false, .. })
        && context.version >= CROSS_TENANT_WRITES_SINCE
    {
        return Ok(());
    }
    // The directory has been renamed in the meantime.
    if written == Written::ContinuedRemoval && matches!(answer, Answer::Deleted { removed: 0, .. }) {
        return Ok(());
    }
    let detail = describe_write(context, written.to_string());
    let event = Event { detail, ..new_event(Action::Write, path.to_owned()) };
    record_cross_tenant(context, token, tree, event).map(drop)
}

/// Records denials, each in the log of the token's tenant, or in the cluster's log if the token is unknown. A
/// chain with more than `kept_max` records drops its oldest.
pub fn record_legacy_denials(
    context: &mut Context<'_, '_>,
    denied: &[Denied<TokenHash>],
    kept_max: u32,
) -> Result<Reply, RowsError> {
    if context.version < SINCE {
        return Ok(Reply::Progress { done: 0, more: false });
    }
    for Denied { who: token, action, outcome, count, object } in denied {
        let auth = match token {
            Some(token) => context.read::<TokenRow>(&keys::token(token))?,
            None => None,
        };
        let chain =
            Chain { tenant: auth.as_ref().map_or(CLUSTER, |auth| auth.tenant), stream: Stream::Denials };
        let principal = auth.map(|auth| auth.principal);
        let event = new_event(*action, object.clone());
        let event = Event { principal, outcome: *outcome, count: *count, ..event };
        record_bounded(context, chain, event, kept_max)?;
    }
    Ok(Reply::Progress { done: denied.len() as u64, more: false })
}

/// Like [`record_legacy_denials`], but also for owners' logs. An owner sees the path in its own tree and the
/// caller's ids. A caller sees the tree only as it addressed it.
pub fn record_denials(
    context: &mut Context<'_, '_>,
    denials: &[Denial],
    kept_max: u32,
) -> Result<Reply, RowsError> {
    for Denial { group, count, path } in denials {
        let auth = match &group.token {
            Some(token) => context.read::<TokenRow>(&keys::token(token))?,
            None => None,
        };
        let home = auth.map(|auth| auth.tenant);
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
            principal: auth.map(|auth| auth.principal),
            detail: details.join(", "),
            outcome: group.outcome,
            count: *count,
            other,
            ..new_event(group.attempt.action(), object)
        };
        record_bounded(context, Chain { tenant, stream: Stream::Denials }, event, kept_max)?;
    }
    Ok(Reply::Progress { done: denials.len() as u64, more: false })
}

/// Returns a denied path as the caller would write it.
fn denied_object(context: &Context<'_, '_>, target: &Target, path: &str) -> Result<String, RowsError> {
    Ok(match target {
        Target::Own => path.to_owned(),
        Target::Named(name) => format!("tenant:{name}/{path}"),
        Target::Opened(tree) => match context.read::<TenantRow>(&keys::tenant(*tree))? {
            Some(row) if row.is_shared_namespace() => format!("{}/{path}", row.name),
            Some(row) => format!("tenant:{}/{path}", row.name),
            None => format!("tenant:{tree}/{path}"),
        },
        Target::Various => String::new(),
    })
}

/// Describes a policy. The hash comes first, because a long text is truncated.
pub(crate) fn describe_policy(text: &str) -> String {
    let hash: String = Sha256::digest(text).into_iter().map(|byte| format!("{byte:02x}")).collect();
    let words: Vec<_> = text.split_whitespace().collect();
    let mut description = format!("sha256={hash} {}", words.join(" "));
    description.truncate(description.floor_char_boundary(AUDIT_DETAIL_BYTES_MAX));
    description
}
