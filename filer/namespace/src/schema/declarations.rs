//! The rows that record which documents list an item: see [`hay_metadata::declarations`].

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_metadata::declarations::Declaration;

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version with declarations.
pub const SINCE: u8 = 29;

/// `item` is the text of an [`Item`](hay_metadata::declarations::Item).
pub fn declaration(tenant: TenantId, item: &str) -> Key {
    key(Family::Declaration, &[tenant.as_bytes(), item.as_bytes()])
}

pub fn declarations(tenant: TenantId) -> Range<Key> {
    under(declaration(tenant, ""))
}

impl Row for Declaration {
    const NAME: &'static str = "declaration";
}
