//! A per-tenant mutex for expensive commands, each of which can delay all others.

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::GROUP_ATTEMPT_TIMEOUT;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::limits::RENAMES_WAITING_MAX;

/// A guard that holds a tenant's lock.
pub(crate) type TenantGuard = OwnedMutexGuard<()>;

/// The locks of the tenants that currently use one.
#[derive(Default)]
pub(crate) struct TenantLocks(parking_lot::Mutex<HashMap<TenantId, Arc<Mutex<()>>>>);

impl TenantLocks {
    /// Acquires the tenant's lock, in arrival order.
    ///
    /// # Errors
    /// Returns `overloaded` if too many commands are waiting, or if the wait is so long that the gateway
    /// would consider the filer failed.
    pub async fn acquire(&self, tenant: TenantId) -> Result<TenantGuard, Failure> {
        let tenant_lock = {
            let mut locks = self.0.lock();
            // Remove unused locks. Every holder and waiter has a reference.
            locks.retain(|_, tenant_lock| Arc::strong_count(tenant_lock) > 1);
            let tenant_lock = locks.entry(tenant).or_default();
            if Arc::strong_count(tenant_lock) > RENAMES_WAITING_MAX {
                return Err(too_many());
            }
            tenant_lock.clone()
        };
        tokio::time::timeout(GROUP_ATTEMPT_TIMEOUT / 3, tenant_lock.lock_owned())
            .await
            .map_err(|_| too_many())
    }
}

fn too_many() -> Failure {
    let text = "too many directory renames are in progress for this tenant; try again later";
    Failure::new(ErrorCode::Overloaded, text)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn lock_serializes_one_tenant_only() {
        let (locks, one, other) =
            (TenantLocks::default(), TenantId::from_random(1), TenantId::from_random(2));
        let first = locks.acquire(one).await.unwrap();
        let mut waiting: Vec<_> = (1..RENAMES_WAITING_MAX).map(|_| Box::pin(locks.acquire(one))).collect();
        for second in &mut waiting {
            assert!(second.now_or_never().is_none(), "the lock is held");
        }
        assert_eq!(locks.acquire(one).await.unwrap_err().code, ErrorCode::Overloaded);
        drop(locks.acquire(other).now_or_never().expect("another tenant's lock is free").unwrap());
        drop(first);
        drop(waiting.remove(0).await.unwrap());
        drop(waiting);
        drop(locks.acquire(one).now_or_never().expect("the lock is free again").unwrap());
        assert_eq!(locks.0.lock().len(), 1);
    }
}
