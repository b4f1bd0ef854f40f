//! The directories in which a tenant has its own reads, overwrites, deletes and renames recorded
//! (docs/design/tenants.md).
//!
//! The setting follows a rename. Unlike other policies it outlasts its directory, or an editor could end it.
//!
//! A flag in the tenant's row spares other tenants the lookup. The records use the same streams and actions as other
//! records. They form chains of their own under a second id, so that they evict no other records. A command's removals
//! are merged beyond 20, so that one recursive delete does not evict the stream.

use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::caller::Caller;
use hay_metadata::undo::Address;

use crate::access::audit::{self, describe_write, new_event};
use crate::access::permissions::authorize_full;
use crate::command::Context;
use crate::contents::policy;
use crate::limits::{AUDIT_CROSS_TENANT_KEPT_MAX, AUDITED_DIRECTORIES_MAX, AUDITED_REMOVALS_LISTED_MAX};
use crate::rows::origin::{Origin, directories_in};
use crate::rows::{OpResult, Rows, RowsError, TreeView, read, refuse};
use crate::schema::path::EntryPath;

use crate::schema::feed::{Actor, ObjectEvent, ObjectOperation, TreeChange};
use crate::schema::keys;
use crate::schema::policy::{DirectoryPolicy, nearest};
use crate::schema::values::{Answer, AuditedDirectoriesRow, TenantRow, TokenRow};

/// First state-machine version with audited directories, and with records of reads through links.
pub const SINCE: u8 = 18;

type Directories = Vec<DirectoryPolicy<()>>;

fn load(rows: &dyn Rows, tenant: TenantId) -> Result<Directories, RowsError> {
    Ok(read::<AuditedDirectoriesRow>(rows, &keys::audited_directories(tenant))?.unwrap_or_default().0)
}

/// Whether a tree has any audited directory.
pub(crate) fn is_used(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.is_audited))
}

/// # Errors
/// As [`authorize_full`].
pub fn list(rows: &dyn Rows, caller: Caller) -> OpResult<Directories> {
    Ok(load(rows, authorize_full(rows, caller)?.tenant)?)
}

pub(crate) fn set(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tenant: TenantId,
    path: &str,
    is_on: bool,
) -> OpResult<Answer> {
    let Some(row) =
        context.read::<TenantRow>(&keys::tenant(tenant))?.filter(|row| !row.is_shared_namespace())
    else {
        return refuse(
            ErrorCode::InvalidArgument,
            "the path is not in a tenant's tree; shared namespaces are always audited",
        );
    };
    let mut directories = load(context.batch, tenant)?;
    match nearest(&directories, path) {
        Some(found) if found.path == path && is_on => return Ok(Answer::Done),
        Some(found) if found.path == path => {}
        Some(found) if !is_on => {
            return refuse(
                ErrorCode::PreconditionFailed,
                format!("{path:?} is audited as a part of /{}; turn auditing off there", found.path),
            );
        }
        _ => {
            policy::check_directory(context, auth, tenant, path)?;
        }
    }
    policy::set(
        &mut directories,
        path,
        is_on.then_some(()),
        context.timestamp_ms(),
        AUDITED_DIRECTORIES_MAX,
    )?;
    context.batch.put(keys::tenant(tenant), &TenantRow { is_audited: !directories.is_empty(), ..row });
    match directories.is_empty() {
        true => context.batch.remove(keys::audited_directories(tenant)),
        false => context.batch.put(keys::audited_directories(tenant), &AuditedDirectoriesRow(directories)),
    }
    Ok(Answer::Done)
}

pub(crate) fn on_tenant_deleted(context: &mut Context<'_, '_>, tenant: TenantId, row: &TenantRow) {
    if row.is_audited {
        context.batch.remove(keys::audited_directories(tenant));
    }
}

/// Whether the tenant's own reads of a path or an address are recorded.
pub(crate) fn covers(tree: &TreeView<'_>, tenant: TenantId, text: &str) -> Result<bool, RowsError> {
    if !tree.is_audited {
        return Ok(false);
    }
    let directories = load(tree, tenant)?;
    let Address { source, original } = Address::parse(text);
    if nearest(&directories, original.as_str()).is_some() {
        return Ok(true);
    }
    let Some(origin) = Origin::find(tree, tenant, source.as_ref())? else { return Ok(false) };
    let present = origin.locate(original.as_str())?;
    Ok(present.surviving.is_none() || nearest(&directories, &present.path).is_some())
}

/// A cheaper [`covers`] for many paths, which assumes that every address is covered.
pub(crate) fn may_cover<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    mut paths: impl Iterator<Item = &'p str>,
) -> Result<bool, RowsError> {
    if !is_used(rows, tenant)? {
        return Ok(false);
    }
    let directories = load(rows, tenant)?;
    Ok(paths.any(|path| Address::has_prefix(path) || nearest(&directories, path).is_some()))
}

/// Records the removals, overwrites and renames among the changes of one command.
pub(super) struct Auditor {
    chain: Chain,
    actor: Option<Actor>,
    /// Loaded on first use, so that a new file reads nothing.
    directories: Option<Directories>,
    events: Vec<Event>,
}

impl Auditor {
    pub fn new(tenant: TenantId, actor: Option<Actor>) -> Self {
        // The records are stored in this stream, and old logs must replay to the same ones.
        Self {
            chain: Chain { tenant, stream: Stream::CrossTenantChanges },
            actor,
            directories: None,
            events: Vec::new(),
        }
    }

    pub fn record(
        &mut self,
        context: &mut Context<'_, '_>,
        change: &TreeChange,
        event: Option<ObjectEvent>,
    ) -> Result<(), RowsError> {
        let deletes_object = event.is_some_and(|event| {
            matches!(event.operation, ObjectOperation::Delete | ObjectOperation::DeleteMarkerCreated)
        });
        // An older version that becomes current has no event.
        let overwrites = event.is_some() && matches!(change, TreeChange::Put { created: false, .. });
        if !(deletes_object
            || overwrites
            || matches!(change, TreeChange::Removed { .. } | TreeChange::Renamed { .. }))
        {
            return Ok(());
        }
        let tenant = self.chain.tenant;
        if self.directories.is_none() && is_used(context.batch, tenant)? {
            self.directories = Some(load(context.batch, tenant)?);
        }
        let directories = self.directories.get_or_insert_default();
        if !directories
            .iter()
            .any(|audited| change.affects(&audited.path) || change.path().starts_with(&audited.path))
        {
            return Ok(());
        }
        if let Some(from) = change.old_path()
            && from.ends_with('/')
            && policy::on_rename(directories, from, change.path())
        {
            // The rename has not checked the paths of deleted directories.
            directories.retain(|audited| EntryPath::stored(&audited.path).is_ok());
            directories.dedup_by(|one, other| one.path == other.path);
            context.batch.put(keys::audited_directories(tenant), &AuditedDirectoriesRow(directories.clone()));
        }
        let principal = match self.actor {
            Some(Actor::Local(id)) => Some(id),
            Some(Actor::Link(home, id)) if home == tenant => Some(id),
            // Callers from outside the tenant are recorded everywhere.
            Some(Actor::Foreign(..) | Actor::Link(..) | Actor::Anonymous) => return Ok(()),
            _ => None,
        };
        let (object, detail) = match change.old_path() {
            Some(from) => (from, format!("renamed to {}", change.path())),
            None if overwrites && !deletes_object => (change.path(), "stored".to_owned()),
            None if self.actor == Some(Actor::Lifecycle) => {
                (change.path(), "removed by a lifecycle rule".to_owned())
            }
            None => (change.path(), "removed".to_owned()),
        };
        let detail = describe_write(context, detail);
        self.events.push(Event {
            principal,
            detail,
            entry: Some(change.id()),
            ..new_event(Action::Write, object.to_owned())
        });
        Ok(())
    }

    pub fn finish(mut self, context: &mut Context<'_, '_>) -> Result<(), RowsError> {
        if self.events.len() > AUDITED_REMOVALS_LISTED_MAX {
            self.events = Vec::from_iter(self.events.into_iter().reduce(combine));
        }
        let chain = audit::for_audited_directory(context, self.chain);
        self.events
            .into_iter()
            .try_for_each(|event| audit::record_bounded(context, chain, event, AUDIT_CROSS_TENANT_KEPT_MAX))
    }
}

/// Counts two removals as one event of the directory that has both.
fn combine(sum: Event, other: Event) -> Event {
    let common =
        directories_in(&sum.object).take_while(|directory| other.object.starts_with(directory)).last();
    Event { object: common.unwrap_or_default().to_owned(), entry: None, count: sum.count + 1, ..other }
}
