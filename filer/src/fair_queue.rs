//! The queue in front of each resource that tenants share. It serves the tenant that has used least, so no tenant
//! waits behind the backlog of another.

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_fair::{FairPool, Owner, Permit};
use hay_namespace::command::TokenHash;
use hay_namespace::refusal::OpResult;
use hay_namespace::rows::Rows;

use crate::limits::{QUEUE_WAIT_MAX, QUEUED_CALLS_MAX};

/// Returns the owner of a call with `token`. Calls are charged to the caller's tenant, because the caller's access
/// to the addressed tree has not been checked yet.
pub(crate) fn owner_of(tenant: Option<TenantId>, token: TokenHash) -> Owner {
    Owner { tenant, key: token.0.first_chunk().copied().map_or(0, u64::from_le_bytes) }
}

pub(crate) struct FairQueue {
    /// Names the work in errors, in the plural.
    work: &'static str,
    running: FairPool,
    waiting: FairPool,
    is_wait_limited: Box<dyn Fn() -> bool + Send + Sync>,
}

impl FairQueue {
    pub fn new(work: &'static str, running: FairPool, clock: SharedClock) -> Self {
        let waiting = FairPool::elastic(QUEUED_CALLS_MAX, QUEUED_CALLS_MAX, clock);
        let running = running.named(&format!("filer_{work}"));
        Self { work, running, waiting, is_wait_limited: Box::new(|| false) }
    }

    /// Limits waits to [`QUEUE_WAIT_MAX`] while `condition` holds. Otherwise only the call's deadline ends them.
    pub fn limiting_waits_if(self, condition: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_wait_limited: Box::new(condition), ..self }
    }

    /// Waits for a permit. The owner is charged for the time until it is dropped.
    ///
    /// # Errors
    /// Returns `overloaded` if the queue is full and the tenant has its share of it, or if the wait is too long.
    pub async fn enter(&self, owner: Owner) -> Result<Permit, Failure> {
        match self.running.try_take(owner, 1) {
            Ok(permit) => Ok(permit),
            Err(_) => Box::pin(self.wait(owner)).await,
        }
    }

    async fn wait(&self, owner: Owner) -> Result<Permit, Failure> {
        let _waiting = self.waiting.try_take(owner, 1).map_err(|_| too_many(self.work))?;
        let mut permit = std::pin::pin!(self.running.take(owner, 1));
        match tokio::time::timeout(QUEUE_WAIT_MAX, &mut permit).await {
            Ok(permit) => Ok(permit),
            Err(_) if (self.is_wait_limited)() => Err(too_many(self.work)),
            Err(_) => Ok(permit.await),
        }
    }

    /// Waits for a permit, and returns `query` with the permit inside. A query that is running on a thread thus
    /// keeps the permit even if its caller has gone.
    pub async fn admit<T, Q>(
        &self,
        owner: Owner,
        query: Q,
    ) -> Result<impl Fn(&dyn Rows) -> OpResult<T> + Send + use<T, Q>, Failure>
    where
        Q: Fn(&dyn Rows) -> OpResult<T> + Send,
    {
        let permit = self.enter(owner).await?;
        Ok(move |rows: &dyn Rows| {
            let _held = &permit;
            query(rows)
        })
    }

    #[cfg(test)]
    pub fn status(&self) -> hay_fair::PoolStatus {
        self.running.status()
    }
}

/// The refusal of a tenant that has more than its share of `work`.
pub(crate) fn too_many(work: &str) -> Failure {
    Failure::new(
        ErrorCode::Overloaded,
        format!("this tenant has too many {work} in progress; try again later"),
    )
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hay_common::clock::ManualClock;

    use super::*;

    fn queue() -> FairQueue {
        FairQueue::new("tests", FairPool::strict(1, ManualClock::at(0)), ManualClock::at(0))
    }

    fn tenant(number: u128) -> Owner {
        Owner::tenant(TenantId::from_random(number))
    }

    #[tokio::test(start_paused = true)]
    async fn full_queue_refuses_only_the_tenants_that_filled_it() {
        for heavy_tenants in [1, 2] {
            let queue = queue();
            let _running = queue.enter(tenant(0)).await.unwrap();
            let mut waiters = Vec::new();
            for heavy in 0..heavy_tenants {
                let refusal = loop {
                    let mut waiter = Box::pin(queue.enter(tenant(heavy)));
                    match waiter.as_mut().now_or_never() {
                        None => waiters.push(waiter),
                        Some(result) => break result.err().unwrap(),
                    }
                };
                assert_eq!(refusal.code, ErrorCode::Overloaded);
            }
            assert!(waiters.len() >= QUEUED_CALLS_MAX);
            assert!(queue.enter(tenant(9)).now_or_never().is_none(), "the light tenant may wait");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_wait_is_refused_only_where_waits_are_limited() {
        for is_limited in [false, true] {
            let queue = queue().limiting_waits_if(move || is_limited);
            let running = queue.enter(tenant(0)).await.unwrap();
            let finish = async {
                tokio::time::sleep(2 * QUEUE_WAIT_MAX).await;
                drop(running);
            };
            let (entered, ()) = tokio::join!(queue.enter(tenant(0)), finish);
            assert_eq!(entered.is_err(), is_limited);
        }
    }
}
