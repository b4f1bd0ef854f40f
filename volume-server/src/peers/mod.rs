//! Calls to other volume servers.

pub(crate) mod copy;
pub(crate) mod forward;
pub(crate) mod shard;
