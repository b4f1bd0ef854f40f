//! A *spare* is a copy that an upload has replaced, and that waits in the delete queue (docs/design/recovery.md).
//!
//! Many uploads replace a copy without looking at it, and the metadata does not know how either copy is stored. The
//! collector therefore compares them before it marks a spare, and returns the tenant to it if it is the better one.
//!
//! A replacement starts with the replicas of any new copy. These can be fewer than the old copy's, for example while
//! hosts are missing, and with `--durability async` a power failure can lose them. After the grace period, the
//! collector returns the tenant to the spare if the replacement is lost, or if the spare has more intact replicas than
//! the replacement has members. An erasure-coded copy counts as one replica more than its parity shards. A copy that is
//! encrypted with another secret than its replacement is no spare.
//!
//! A replacement has the encryption of the copy that it replaces, or a stricter one. A tenant that has imported a
//! copy in `tenant` mode, and has no secret of its own, encrypts the replacement with the secret on which the
//! import depends.

use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::{Copy, CopyState, Location};

use crate::command::{Context, Reply};
use crate::contents::references::{queue_for_merge, queue_if_unused};
use crate::contents::{fences, gc, losses, reuse};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family};
use crate::schema::values::{ContentRefRow, CopyRow, EmptyValue, Row, SpareRow};

/// A spare, and the copy that its tenant uses now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spare {
    pub tenant: TenantId,
    pub hash: ContentHash,
    pub copy: Copy,
    pub current: Copy,
}

/// Whether a tenant could return from `current` to `spare`. Its keys must open both.
pub(crate) fn can_stand_in(spare: &Copy, current: &Copy) -> bool {
    spare.id != current.id
        && spare.state == CopyState::Live
        && matches!(spare.location, Location::Volume { .. })
        && spare.codec.encryption_params() == current.codec.encryption_params()
}

fn load(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: ContentHash,
    id: CopyId,
) -> Result<Option<Spare>, RowsError> {
    let Some(current) = reuse::own_copy(rows, tenant, &hash)? else { return Ok(None) };
    let copy = read::<CopyRow>(rows, &keys::copy(&hash, id))?.map(|row| row.copy);
    Ok(copy.filter(|copy| can_stand_in(copy, &current)).map(|copy| Spare { tenant, hash, copy, current }))
}

/// Returns how many copies are due to be marked, up to `max`, and the spares among them.
pub fn due(rows: &dyn Rows, grace_ms: u64, max: usize) -> Result<(usize, Vec<Spare>), RowsError> {
    let Some(range) = gc::due_range(rows, grace_ms)? else { return Ok((0, Vec::new())) };
    let (mut count, mut queued, ordinary) = (0, Vec::new(), EmptyValue.encode());
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if value != ordinary {
            let (hash, id) =
                keys::queued_copy(key).ok_or_else(|| RowsError::truncated_key(Family::DeleteQueue))?;
            queued.push((SpareRow::decode(value)?.tenant, hash, id));
        }
        count += 1;
        Ok(if count < max { Walk::Continue } else { Walk::Stop })
    })?;
    let spares = queued.into_iter().filter_map(|(tenant, hash, id)| load(rows, tenant, hash, id).transpose());
    Ok((count, spares.collect::<Result<_, _>>()?))
}

/// Returns a tenant to a spare, unless it has left `current` or the spare can no longer serve.
pub(crate) fn reinstate(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    spare: CopyId,
    current: CopyId,
) -> Result<Reply, RowsError> {
    let (key, no_change) = (keys::content_ref(tenant, hash), Reply::Progress { done: 0, more: false });
    let reference_row = context.read::<ContentRefRow>(&key)?.filter(|row| row.copy == current);
    let Some((reference_row, found)) = reference_row.zip(load(context.batch, tenant, *hash, spare)?) else {
        return Ok(no_change);
    };
    if !losses::is_usable(context.batch, &found.copy)? || fences::covers(context, &found.copy)? {
        return Ok(no_change);
    }
    context.batch.put(key, &ContentRefRow { copy: spare, ..reference_row });
    context.batch.put(keys::copy_tenant(spare, tenant), &EmptyValue);
    context.batch.remove(keys::copy_tenant(current, tenant));
    queue_for_merge(context, hash, &found.copy);
    queue_if_unused(context, hash, current, Some(&found.current))?;
    Ok(Reply::Progress { done: 1, more: false })
}
