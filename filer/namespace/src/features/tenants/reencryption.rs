//! Lists and replaces the encrypted secrets of access keys, after a rotation of the cluster key.

use hay_common::ids::KeyId;

use crate::command::{Context, Reply};
use crate::limits::KEY_MAINTENANCE_BATCH_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Family};
use crate::schema::tenants::access_key;
use crate::schema::values::{AccessKeyRow, Row};

/// First state-machine version that re-encrypts secrets.
pub const REENCRYPTION_SINCE: u8 = 14;

/// Returns a page of all tenants' secrets. The page after the last is empty.
pub fn stored_secrets(rows: &dyn Rows, after: Option<KeyId>) -> OpResult<Vec<(KeyId, AccessKeyRow)>> {
    let (mut range, mut page) = (keys::all(Family::AccessKey), Vec::new());
    if let Some(id) = after {
        range.start = access_key(id);
        range.start.push(0);
    }
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let id = key.get(1..).and_then(KeyId::from_slice);
        page.push((
            id.ok_or_else(|| RowsError::truncated_key(Family::AccessKey))?,
            AccessKeyRow::decode(value)?,
        ));
        Ok(if page.len() == KEY_MAINTENANCE_BATCH_MAX { Walk::Stop } else { Walk::Continue })
    })?;
    Ok(page)
}

/// Skips the secrets that were revoked after they were read.
pub(crate) fn store_reencrypted(
    context: &mut Context<'_, '_>,
    secrets: &[(KeyId, AccessKeyRow)],
) -> Result<Reply, RowsError> {
    context.batch.prefetch(secrets.iter().map(|(id, _)| access_key(*id)).collect())?;
    let mut done = 0;
    for (id, row) in secrets {
        if context.read::<AccessKeyRow>(&access_key(*id))?.is_some_and(|stored| stored.token == row.token) {
            context.batch.put(access_key(*id), row);
            done += 1;
        }
    }
    Ok(Reply::Progress { done, more: false })
}
