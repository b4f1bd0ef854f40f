//! Enforces the fences of mirrors' targets (clients/transfer/src/failover/mod.rs).
//!
//! At the end of a client's command, its change-feed records are compared with the tree's fences, and a refusal
//! rolls the command back. An operation that changes an entry without a record must check it itself.

mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::TenantId;
use hay_metadata::mirror_fences::MirrorRun;

use self::rules::{Effect, Rules};
use crate::command::description::describe;
use crate::command::{Action, Caller, Context};
use crate::rows::{OpResult, Rows, RowsError, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::mirror_fences::{MirrorFencesRow, SINCE, mirror_fences};
use crate::schema::s3::multipart::tenant_in;
use crate::schema::values::{Actor, ChangeRow, TenantRow, TokenRow, TreeChange};

pub(crate) use self::rules::filter_of;

/// For a tree without fences, this reads only the tenant's row, which every command has cached.
fn rules_of(rows: &dyn Rows, tenant: TenantId) -> Result<Rules, RowsError> {
    if !read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.has_mirror_fences) {
        return Ok(Rules::default());
    }
    let row = load(rows, tenant)?;
    Rules::new(row.directories)
        .map_err(|cause| RowsError::Contradiction(format!("a fence of tenant {tenant} is invalid: {cause}")))
}

pub(crate) fn load(rows: &dyn Rows, tenant: TenantId) -> Result<MirrorFencesRow, RowsError> {
    Ok(read(rows, &mirror_fences(tenant))?.unwrap_or_default())
}

pub(crate) fn store(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    fences: &MirrorFencesRow,
) -> Result<(), RowsError> {
    let Some(row) = context.read::<TenantRow>(&keys::tenant(tenant))? else { return Ok(()) };
    let has_mirror_fences = !fences.directories.is_empty();
    context.batch.put(keys::tenant(tenant), &TenantRow { has_mirror_fences, ..row });
    context.batch.put(mirror_fences(tenant), fences);
    Ok(())
}

/// Removes the row of a deleted tenant.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId) {
    if context.version >= SINCE {
        context.batch.remove(mirror_fences(tenant));
    }
}

/// The run of a mirror that a request states.
pub(crate) fn stated_run(caller: &Caller, auth: &TokenRow) -> Option<MirrorRun> {
    Some(MirrorRun { principal: auth.principal, number: caller.options?.mirror_run? })
}

/// The run of a mirror that has sent the command.
pub(crate) fn run_of(context: &Context<'_, '_>) -> Option<MirrorRun> {
    let Actor::Foreign(_, principal) = context.actor else { return None };
    Some(MirrorRun { principal, number: context.mirror_run? })
}

/// Checks a write at `path` before its bytes are received, or one for which the feed may get no record.
///
/// # Errors
/// `forbidden`.
pub(crate) fn admit(rows: &dyn Rows, tenant: TenantId, path: &str, run: Option<MirrorRun>) -> OpResult<()> {
    rules_of(rows, tenant)?.check(path, Effect::Write, run)
}

/// Checks the removal of entries for which the feed may get no record.
///
/// # Errors
/// `forbidden`.
pub(crate) fn admit_removal<'p>(
    context: &Context<'_, '_>,
    tenant: TenantId,
    paths: impl IntoIterator<Item = &'p str>,
) -> OpResult<()> {
    let (rules, run) = (rules_of(context.batch, tenant)?, run_of(context));
    paths.into_iter().try_for_each(|path| rules.check(path, Effect::Remove, run))
}

/// Whether a fence keeps a directory that S3 would remove with its last object.
pub(crate) fn keeps(rows: &dyn Rows, tenant: TenantId, directory: &str) -> Result<bool, RowsError> {
    Ok(rules_of(rows, tenant)?.check(directory, Effect::Remove, None).is_err())
}

/// Ends a client's command: refuses it if a fence forbids one of its changes.
///
/// # Errors
/// `forbidden`.
pub(crate) fn enforce(context: &Context<'_, '_>, action: &Action) -> OpResult<()> {
    if context.version < SINCE || !describe(action).is_fenced {
        return Ok(());
    }
    let mut records: BTreeMap<TenantId, Vec<&Key>> = BTreeMap::new();
    for key in context.batch.uncommitted_keys().filter(|key| key.first() == Some(&(Family::Change as u8))) {
        let tenant = tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::Change))?;
        records.entry(tenant).or_default().push(key);
    }
    let run = run_of(context);
    for (tenant, record_keys) in records {
        let rules = rules_of(context.batch, tenant)?;
        if rules.is_empty() && run.is_none() {
            continue;
        }
        let mut changes = Vec::new();
        for key in record_keys {
            changes.extend(context.read::<ChangeRow>(key)?.map(|row| row.change));
        }
        check_changes(&rules, &changes, run)?;
    }
    Ok(())
}

fn check_changes(rules: &Rules, changes: &[TreeChange], run: Option<MirrorRun>) -> OpResult<()> {
    let paths: BTreeSet<&str> = changes.iter().map(TreeChange::path).collect();
    let has_change_below = |directory: &str| {
        let mut later = paths.range::<str, _>((Bound::Excluded(directory), Bound::Unbounded));
        later.next().is_some_and(|path| path.starts_with(directory))
    };
    for change in changes {
        match change {
            // An excluded path may need parents, so the entry below them decides.
            TreeChange::DirectoryCreated { path, .. } if has_change_below(path) => {}
            TreeChange::Removed { path, .. } => rules.check(path, Effect::Remove, run)?,
            TreeChange::Renamed { from, path, .. } => {
                rules.check(from, Effect::Move, run)?;
                rules.check(path, Effect::Move, run)?;
            }
            _ => rules.check(change.path(), Effect::Write, run)?,
        }
    }
    Ok(())
}
