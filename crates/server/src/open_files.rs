//! The kernel's limit on open files, which is low where nobody raised it.

use hay_common::limits::HTTP_CONNECTIONS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many connections a gateway may take: never so many that nothing is left for the files of volumes, and for calls to other processes.
pub fn connections() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 2).unwrap_or(usize::MAX).min(HTTP_CONNECTIONS_MAX)
}

/// Raises the soft limit to `wanted` or to the hard limit, whichever is lower, and returns what it is now.
pub fn raise(wanted: u64) -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let now = limit.current.unwrap_or(u64::MAX);
    let reachable = wanted.min(limit.maximum.unwrap_or(u64::MAX));
    if now >= reachable {
        return now;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(reachable), maximum: limit.maximum }) {
        Ok(()) => reachable,
        Err(error) => {
            tracing::warn!(%error, now, "the limit on open files could not be raised");
            now
        }
    }
}
