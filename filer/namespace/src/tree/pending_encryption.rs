//! Queues what comes under an encryption policy without being written: by a move, a restore or an import.
//!
//! Gateways work through the queue: see [`crate::features::conversion::background`].

use hay_common::encryption::Encryption;
use hay_common::ids::TenantId;

use crate::command::Context;
use crate::contents::encryption::{policy_mode, tree_row};
use crate::contents::reuse::own_copy;
use crate::rows::origin::directories_in;
use crate::rows::{Order, RowsError, collect_keys, first};
use crate::schema::conversion::{
    PendingRow, SINCE, Subject, all_pending, pending_chunk, pending_directory, pending_manifest,
};
use crate::schema::keys::{self, Key};
use crate::schema::policy::nearest;
use crate::schema::values::Content;
use crate::tree::feed::read_feed;

/// Queues a file that arrives at `path`, unless it is known to be encrypted as required there.
pub(crate) fn add_file(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    content: Content,
) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let mode = policy_mode(context.batch, tenant, Some(path))?;
    let key = match content {
        _ if mode == Encryption::None => return Ok(()),
        Content::Chunk(chunk) => match own_copy(context.batch, tenant, &chunk.hash)? {
            Some(copy) if copy.codec.encryption() >= mode => return Ok(()),
            _ => pending_chunk(tenant, &chunk.hash),
        },
        Content::Manifest { id, .. } => pending_manifest(tenant, id),
        Content::Directory | Content::Empty | Content::Link | Content::Mount => return Ok(()),
    };
    match context.read::<PendingRow>(&key)?.map(|row| row.subject) {
        Some(Subject::File { mode: queued, .. }) if queued >= mode => Ok(()),
        _ => add(context, tenant, key, Subject::File { content, mode }),
    }
}

/// Queues a renamed directory, unless the rename cannot change what its files need. Its policies have followed it.
pub(crate) fn add_directory(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: &str,
    to: &str,
) -> Result<(), RowsError> {
    let Some(row) = tree_row(context.batch, tenant)?.filter(|_| context.version >= SINCE) else {
        return Ok(());
    };
    let policies = row.directories;
    let has_own =
        policies.iter().any(|policy| policy.path.starts_with(to) && policy.value > Encryption::None);
    let mode = policy_mode(context.batch, tenant, Some(to))?;
    if !has_own && mode == Encryption::None {
        return Ok(());
    }
    let is_same = nearest(&policies, from) == nearest(&policies, to)
        && policy_mode(context.batch, tenant, Some(from))? == mode;
    if has_own || !is_same || overlaps_pending(context, tenant, from)? {
        add(context, tenant, pending_directory(tenant, to), Subject::Directory(to.to_owned()))?;
    }
    Ok(())
}

/// Whether a queued directory is above, at or below `path`. Its scan would miss the files that leave.
fn overlaps_pending(context: &Context<'_, '_>, tenant: TenantId, path: &str) -> Result<bool, RowsError> {
    for directory in directories_in(path) {
        if context.exists(&pending_directory(tenant, directory))? {
            return Ok(true);
        }
    }
    Ok(first(context.batch, &keys::under(pending_directory(tenant, path)), Order::Forward)?.is_some())
}

fn add(context: &mut Context<'_, '_>, tenant: TenantId, key: Key, subject: Subject) -> Result<(), RowsError> {
    // Some commands append their change only afterwards, so the feed alone could repeat a number.
    let after_earlier = context.read::<PendingRow>(&key)?.map_or(0, |row| row.change + 1);
    let change = read_feed(context.batch, tenant)?.last.max(after_earlier);
    context.batch.put(key, &PendingRow { change, subject });
    Ok(())
}

/// Removes up to `max` rows of a deleted tenant, and returns their number.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let found = collect_keys(context.batch, &all_pending(tenant), Order::Forward, max)?;
    let count = found.len();
    found.into_iter().for_each(|key| context.batch.remove(key));
    Ok(count)
}
