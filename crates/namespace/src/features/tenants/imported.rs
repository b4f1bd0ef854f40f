//! Imported keys, and buckets from a server's configuration. Each leaves a permanent row in the commit that
//! creates it, so neither a restart nor a second gateway can create it again.

use hay_common::error::ErrorCode;
use hay_common::ids::EntryId;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::keys::NewKey;
use hay_metadata::tenants::InitialItem;

use super::secrets;
use crate::access::buckets::scope::check_new_name;
use crate::command::{Context, MakeDirectory};
use crate::rows::{OpResult, Order, Rows, first, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::tenants::{UsedNameRow, imported_access_key, initial_bucket};
use crate::schema::values::{Answer, TokenRow};
use crate::tree::directory::make_directory;

/// The state-machine version that introduced these commands.
pub(super) const SINCE: u8 = 13;

pub(super) fn import_key(context: &mut Context<'_, '_>, key: &NewKey, id_text: &str) -> OpResult<Answer> {
    if id_text.len() > SEGMENT_BYTES_MAX {
        return refuse(ErrorCode::TooLarge, format!("the access key id exceeds {SEGMENT_BYTES_MAX} bytes"));
    }
    let used = imported_access_key(key.secret.id);
    if context.exists(&used)? {
        let text = format!(
            "access key id {id_text:?} has already been used, and ids are never reused, even after a \
             revocation; choose another id"
        );
        return refuse(ErrorCode::AlreadyExists, text);
    }
    context.batch.put(used, &UsedNameRow { name: id_text.to_owned() });
    secrets::create_rotatable(context, key)
}

pub(super) fn create_bucket(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    name: &str,
    entry_id: EntryId,
) -> OpResult<Answer> {
    check_new_name(name)?;
    if context.exists(&initial_bucket(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("bucket {name:?} has already been created once"));
    }
    context.batch.put(initial_bucket(name), &UsedNameRow { name: name.to_owned() });
    let path = format!("{name}/");
    let directory = MakeDirectory { path, entry_id, directory_seed: 0, exist_ok: true, idempotency: None };
    make_directory(context, auth, &directory).map(|_| Answer::Done)
}

/// Whether `item` has ever been created, or `None` if the store has no tenant yet.
pub fn was_created(rows: &dyn Rows, item: &InitialItem) -> OpResult<Option<bool>> {
    let key = match item {
        InitialItem::Key(id) => imported_access_key(*id),
        InitialItem::Bucket(name) => initial_bucket(name),
    };
    let has_tenant = first(rows, &keys::all(Family::TenantName), Order::Forward)?.is_some();
    Ok(has_tenant.then_some(rows.get(&key)?.is_some()))
}
