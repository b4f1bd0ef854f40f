//! The policies of keys. A policy is stored under its key's first access key id, which the token row of each later
//! secret repeats. A user's keys share one principal, so that cannot identify it.

use hay_common::ids::KeyId;
use hay_metadata::s3::SessionPolicy;

use super::keys::{Family, Key, key};
use super::values::Row;

/// First state-machine version with these rows.
pub const SINCE: u8 = 24;

/// The key of the [`SessionPolicy`], which each request reads.
pub fn policy(id: KeyId) -> Key {
    key(Family::KeyPolicy, &[id.as_bytes(), &[0]])
}

/// The key of the [`super::s3::buckets::PolicyTextRow`].
pub fn text(id: KeyId) -> Key {
    key(Family::KeyPolicy, &[id.as_bytes(), &[1]])
}

impl Row for SessionPolicy {
    const NAME: &'static str = "key-policy";
}
