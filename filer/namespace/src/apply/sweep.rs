//! Background cleanup in bounded batches: draining the references of unused manifests, and removing expired
//! rows. Each batch continues from the rows that remain, so a crash between batches is harmless.

use hay_common::ids::{ManifestId, SessionId, TenantId};

use crate::access::{audit, permissions};
use crate::command::{Context, Reply, queue};
use crate::contents::{backup, directory_quota, manifest, references, stored_backup};
use crate::features::{charging, leases, principals, public_links, shared_namespaces, shares, uploads};
use crate::limits::{DELETE_BATCH_MAX, DRAIN_BATCH_MAX, EXPIRE_BATCH_MAX};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, first, last_entries};
use crate::s3;
use crate::schema::keys::{self, Family, Key};
use crate::schema::leaves::Part;
use crate::schema::refused::refused_uploads_key;
use crate::schema::values::{ManifestRow, ManifestState, Row};
use crate::tree::{
    delete, event_cursors, event_rules, feed, former_paths, mirror_fences, pending_encryption, saved,
};

/// Releases a batch of the chunk references of manifests that no file uses any more.
pub(crate) fn drain(context: &mut Context<'_, '_>) -> Result<Reply, RowsError> {
    let queued =
        queue::oldest(context, Family::DrainQueue, keys::all(Family::DrainQueue), DRAIN_BATCH_MAX + 1)?;
    let mut done = 0;
    let mut more = queued.len() > DRAIN_BATCH_MAX;
    for key in queued {
        if done >= DRAIN_BATCH_MAX {
            more = true;
            break;
        }
        let (tenant, id) =
            keys::timed_manifest(&key).ok_or_else(|| RowsError::truncated_key(Family::DrainQueue))?;
        let DrainProgress { parts, has_leaves, is_empty } =
            drain_manifest(context, tenant, id, DRAIN_BATCH_MAX - done)?;
        // An empty manifest counts as one, so that the command is bounded.
        done += parts.max(1);
        // Releasing a shared leaf may have queued it for draining.
        more |= has_leaves;
        if is_empty {
            context.batch.remove(key);
            context.batch.remove(keys::manifest(tenant, id));
            s3::multipart::on_manifest_removed(context, tenant, id)?;
            context.update_counters(|c| c.manifests_draining = c.manifests_draining.saturating_sub(1))?;
        } else {
            more = true;
        }
    }
    Ok(Reply::Progress { done: done as u64, more })
}

/// The result of draining part of one manifest.
struct DrainProgress {
    /// Number of chunk and leaf references dropped.
    parts: usize,
    has_leaves: bool,
    /// Whether no references remain.
    is_empty: bool,
}

/// Drops whole rows of references until `budget` is reached.
fn drain_manifest(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    budget: usize,
) -> Result<DrainProgress, RowsError> {
    let mut rows: Vec<(Key, Part)> = Vec::new();
    let mut dropped = DrainProgress { parts: 0, has_leaves: false, is_empty: true };
    context.batch.walk(&keys::all_refs(tenant, id), Order::Forward, &mut |key, value| {
        if dropped.parts >= budget {
            dropped.is_empty = false;
            return Ok(Walk::Stop);
        }
        let part = Part::decode(value)?;
        dropped.parts += match &part {
            Part::Chunks(row) => row.chunks.len(),
            Part::Leaf(_) => 1,
        };
        rows.push((key.to_vec(), part));
        Ok(Walk::Continue)
    })?;
    for (key, part) in rows {
        match part {
            Part::Chunks(row) => {
                for chunk in &row.chunks {
                    references::release(context, tenant, &chunk.hash)?;
                }
            }
            Part::Leaf(row) => {
                dropped.has_leaves = true;
                manifest::release(context, tenant, row.leaf)?;
            }
        }
        context.batch.remove(key);
    }
    Ok(dropped)
}

/// Removes a batch of expired backups, sessions, stored replies, unpublished manifests, uploads, grants and
/// public links.
pub(crate) fn expire(context: &mut Context<'_, '_>) -> Result<Reply, RowsError> {
    let mut remaining = EXPIRE_BATCH_MAX;
    backup::expire(context)?;
    stored_backup::expire(context, &mut remaining)?;
    expire_idempotency(context, &mut remaining)?;
    expire_manifests(context, &mut remaining)?;
    expire_sessions(context, &mut remaining)?;
    uploads::expire(context, &mut remaining)?;
    permissions::expire(context, &mut remaining)?;
    s3::multipart::expire(context, &mut remaining)?;
    public_links::expire(context, &mut remaining)?;
    leases::expire(context, &mut remaining)?;
    Ok(Reply::Progress { done: (EXPIRE_BATCH_MAX - remaining) as u64, more: remaining == 0 })
}

fn expired_keys(context: &mut Context<'_, '_>, family: Family, max: usize) -> Result<Vec<Key>, RowsError> {
    let due = keys::until(family, context.log_ms);
    match family {
        // These get a row for each request.
        Family::IdempotencyExpiry | Family::ManifestExpiry => queue::oldest(context, family, due, max),
        _ => collect_keys(context.batch, &due, Order::Forward, max),
    }
}

fn expire_idempotency(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    for key in expired_keys(context, Family::IdempotencyExpiry, *remaining)? {
        let row = keys::expiring_idempotency(&key)
            .ok_or_else(|| RowsError::truncated_key(Family::IdempotencyExpiry))?;
        context.batch.remove(row);
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}

fn expire_manifests(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    for key in expired_keys(context, Family::ManifestExpiry, *remaining)? {
        let (tenant, id) =
            keys::timed_manifest(&key).ok_or_else(|| RowsError::truncated_key(Family::ManifestExpiry))?;
        *remaining -= 1;
        match context.read::<ManifestRow>(&keys::manifest(tenant, id))?.map(|row| row.state) {
            Some(ManifestState::Unpublished { expires_ms, .. }) if expires_ms <= context.log_ms => {
                manifest::discard_unpublished(context, tenant, id, expires_ms)?;
            }
            Some(_) | None => context.batch.remove(key),
        }
    }
    Ok(())
}

fn expire_sessions(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    for key in expired_keys(context, Family::SessionExpiry, *remaining)? {
        let id: SessionId =
            keys::expiring_session(&key).ok_or_else(|| RowsError::truncated_key(Family::SessionExpiry))?;
        let answers = collect_keys(context.batch, &keys::answers(id), Order::Forward, *remaining)?;
        *remaining -= answers.len();
        for answer in answers {
            context.batch.remove(answer);
        }
        // Remove the session last, so that the next command still finds any remaining replies.
        if *remaining == 0 {
            return Ok(());
        }
        context.batch.remove(keys::session(id));
        context.batch.remove(key);
        context.update_counters(|c| c.sessions = c.sessions.saturating_sub(1))?;
        *remaining -= 1;
    }
    Ok(())
}

/// Removes a batch of a deleted tenant's data: its trash and snapshots, entries in reverse order, uploads in
/// progress, then its other rows. The drain job drops the manifests' references. The tenant's last rows are
/// removed once that has finished.
pub(crate) fn clear_tenants(context: &mut Context<'_, '_>) -> Result<Reply, RowsError> {
    let Some((key, _)) = first(context.batch, &keys::all(Family::DeletedTenant), Order::Forward)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let tenant = keys::tenant_in(&key).ok_or_else(|| RowsError::truncated_key(Family::DeletedTenant))?;
    event_rules::discard(context, tenant, |_| true)?;
    event_cursors::clear(context, tenant)?;
    let mut done = saved::sweep::clear(context, tenant, DELETE_BATCH_MAX)?;
    if done == 0 {
        let tree = keys::under(keys::entry(tenant, b""));
        let to_remove = last_entries(context.batch, &tree, DELETE_BATCH_MAX)?;
        done = to_remove.len();
        delete::remove_all(context, tenant, to_remove)?;
    }
    if done == 0 && context.version >= s3::SINCE {
        done = s3::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = directory_quota::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = pending_encryption::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = former_paths::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = uploads::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = discard_manifests(context, tenant)?;
    }
    if done == 0 {
        done = feed::drop_oldest(context, tenant, u64::MAX, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = permissions::remove_tenant_grants(context, tenant)?;
    }
    if done == 0 {
        done = shared_namespaces::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = shares::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = public_links::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = charging::shared::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = principals::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 && first(context.batch, &keys::manifests(tenant), Order::Forward)?.is_none() {
        charging::close_meter(context, tenant)?;
        context.batch.remove(keys::usage(tenant));
        context.batch.remove(refused_uploads_key(tenant));
        context.batch.remove(keys::feed(tenant));
        mirror_fences::clear(context, tenant);
        audit::remove_empty_chains(context, tenant)?;
        context.batch.remove(key);
        done = 1;
    }
    Ok(Reply::Progress { done: done as u64, more: true })
}

fn discard_manifests(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<usize, RowsError> {
    let (mut unpublished, mut scanned) = (Vec::new(), 0);
    context.batch.walk(&keys::manifests(tenant), Order::Forward, &mut |key, value| {
        scanned += 1;
        if let ManifestState::Unpublished { expires_ms, .. } = ManifestRow::decode(value)?.state
            && let Some(id) = keys::manifest_in(key)
        {
            unpublished.push((id, expires_ms));
        }
        // Manifests that are already queued for release count against this scan's limit until the drain job
        // has removed them.
        Ok(if scanned < DELETE_BATCH_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    for (id, expires_ms) in &unpublished {
        manifest::discard_unpublished(context, tenant, *id, *expires_ms)?;
    }
    Ok(unpublished.len())
}
