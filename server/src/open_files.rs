//! Reads and raises the process's limit on open files, which is low by default.

use hay_common::limits::HTTP_CONNECTIONS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Maximum number of client connections for a gateway. Leaves half of the file descriptors for volume files
/// and internal RPC.
pub fn connections() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 2).unwrap_or(usize::MAX).min(HTTP_CONNECTIONS_MAX)
}

/// Raises the soft limit to `wanted` or the hard limit, whichever is lower. Returns the resulting limit.
pub fn raise(wanted: u64) -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let current_limit = limit.current.unwrap_or(u64::MAX);
    let new_limit = wanted.min(limit.maximum.unwrap_or(u64::MAX));
    if current_limit >= new_limit {
        return current_limit;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(new_limit), maximum: limit.maximum }) {
        Ok(()) => new_limit,
        Err(error) => {
            tracing::warn!(%error, limit = current_limit, "cannot raise the open-file limit");
            current_limit
        }
    }
}
