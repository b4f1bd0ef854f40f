//! A per-tenant mutex for expensive commands, each of which can delay all others.

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::GROUP_TRY;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::limits::RENAMES_WAITING_MAX;

/// A guard that holds a tenant's lock.
pub(crate) type Turn = OwnedMutexGuard<()>;

/// The locks of the tenants that currently use one.
#[derive(Default)]
pub(crate) struct Turns(parking_lot::Mutex<HashMap<TenantId, Arc<Mutex<()>>>>);

impl Turns {
    /// Acquires the tenant's lock, in arrival order.
    ///
    /// # Errors
    /// Returns `overloaded` if too many commands are waiting, or if the wait is so long that the gateway
    /// would consider the filer failed.
    pub async fn take(&self, tenant: TenantId) -> Result<Turn, Failure> {
        let turn = {
            let mut turns = self.0.lock();
            // Remove unused locks. Every holder and waiter has a reference.
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            let turn = turns.entry(tenant).or_default();
            if Arc::strong_count(turn) > RENAMES_WAITING_MAX {
                return Err(too_many());
            }
            turn.clone()
        };
        tokio::time::timeout(GROUP_TRY / 3, turn.lock_owned()).await.map_err(|_| too_many())
    }
}

fn too_many() -> Failure {
    let text = "other directories of the tenant are being renamed: try again in a moment";
    Failure::new(ErrorCode::Overloaded, text)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_tenant_waits_for_itself_and_for_no_other() {
        let (turns, one, other) = (Turns::default(), TenantId::from_random(1), TenantId::from_random(2));
        let first = turns.take(one).await.unwrap();
        let mut waiting: Vec<_> = (1..RENAMES_WAITING_MAX).map(|_| Box::pin(turns.take(one))).collect();
        for second in &mut waiting {
            assert!(second.now_or_never().is_none(), "it is not its turn");
        }
        assert_eq!(turns.take(one).await.unwrap_err().code, ErrorCode::Overloaded);
        drop(turns.take(other).now_or_never().expect("it has nothing to do with it").unwrap());
        drop(first);
        drop(waiting.remove(0).await.unwrap());
        drop(waiting);
        drop(turns.take(one).now_or_never().expect("nobody waits any more").unwrap());
        assert_eq!(turns.0.lock().len(), 1);
    }
}
