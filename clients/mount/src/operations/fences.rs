//! Chooses the lease that the server checks in a write.
//!
//! The kernel does not say which lock protects a write. A lock covers its own file, and an exclusive one also
//! everything in and below its directory, as a lock file usually does.

use fuser::Errno;
use hay_common::limits::LOCK_TTL;
use hay_http_client::{ApiError, Client};

use crate::FileSystem;
use crate::cache::inodes::Inodes;
use crate::cache::leases::{Lease, LockKey};
use crate::server::{LeaseId, Result};

fn covers(inodes: &Inodes, locked: u64, lease: &Lease, number: u64) -> bool {
    let Ok(directory) = inodes.get(locked).map(|inode| inode.parent) else { return false };
    locked == number
        || (lease.is_exclusive()
            && inodes.top(locked) == inodes.top(number)
            && inodes.ancestry(number).any(|(above, _)| above == directory))
}

impl FileSystem {
    /// The leases that cover an inode: first the lost ones, then its own.
    fn covering(&self, number: u64) -> Vec<(LockKey, Lease)> {
        let leases = self.leases.lock();
        let inodes = self.inodes.lock();
        let covering = leases.iter().filter(|((locked, _), lease)| covers(&inodes, *locked, lease, number));
        let mut covering: Vec<_> = covering.map(|(key, lease)| (*key, lease.clone())).collect();
        covering.sort_by_key(|((locked, _), lease)| (!lease.is_lost, *locked != number));
        covering
    }

    pub(crate) fn fences(&self, number: u64) -> Vec<LeaseId> {
        self.covering(number).iter().map(|(_, lease)| lease.fence()).collect()
    }

    /// A write presents only one lease, so this first renews those that another client may have taken.
    pub(crate) async fn current_fences(&self, number: u64) -> Vec<LeaseId> {
        for (key, lease) in self.covering(number) {
            if lease.renewed_at + LOCK_TTL / 2 < self.now() {
                let _ = Box::pin(self.renew_lease(key)).await;
            }
        }
        self.fences(number)
    }

    /// Removes the first lease if its owner has released it since. It then belonged to another writer.
    pub(crate) fn drop_released(&self, fences: &mut Vec<LeaseId>) -> bool {
        let is_held = |fence: &LeaseId| {
            self.leases.lock().values().any(|lease| lease.id == *fence || lease.fence() == *fence)
        };
        let is_released = fences.first().is_some_and(|fence| !is_held(fence));
        if is_released {
            fences.remove(0);
        }
        is_released
    }

    /// Makes the drafts that a lease covered depend on it, although its owner has given it up.
    pub(crate) fn bind_drafts(&self, locked: u64, lease: &Lease) {
        let mut inodes = self.inodes.lock();
        let covered: Vec<u64> =
            inodes.open.iter().copied().filter(|number| covers(&inodes, locked, lease, *number)).collect();
        for number in covered {
            if let Ok(inode) = inodes.get_mut(number)
                && inode.is_dirty
                && (lease.is_lost || number == locked)
            {
                inode.lost_lease = Some(lease.fence());
            }
        }
    }

    /// Sends a rename or removal under the leases that cover `number`.
    pub(crate) async fn change_fenced<T, F>(
        &self,
        number: u64,
        anchor: Option<String>,
        request: impl Fn(Client) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut fences = self.current_fences(number).await;
        let key = self.client().idempotency_key();
        loop {
            let client = self.server.editor(key.clone(), |options| {
                options.lease = fences.first().cloned();
                options.anchor.clone_from(&anchor);
            });
            match self.server.call(|| request(client.clone())).await {
                Err(Errno::ESTALE) if self.drop_released(&mut fences) => {}
                result => return result,
            }
        }
    }
}
