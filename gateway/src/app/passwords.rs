//! Hashes the passwords of shares and public links. The slow hash runs in the gateway, so that it delays no
//! filer commands.
//!
//! The salt is derived from the share's reference or the link's URL, which are not stored either. Stolen
//! metadata is therefore not enough to guess passwords offline.
//!
//! The gateway hashes passwords one at a time with PBKDF2-HMAC-SHA-256 (600,000 rounds). Without offline guessing,
//! Argon2 would add nothing.
//!
//! A link's password is normalised to NFC first. Half of its 128-bit salt is only in the URL. No cluster key enters the
//! hash, so a rotation affects these links like any other.
//!
//! Guesses from many addresses are bounded by the gateway's one hashing thread, where they count against the tenant of
//! the link's creator. A flood can use up that tenant's share of the hashing, but no other's.

use std::num::NonZeroU32;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::SHARE_PASSWORD_BYTES_MAX;
use hay_fair::{FairPool, Owner};
use ring::pbkdf2;
use sha2::{Digest, Sha256};

use crate::admission::Limit;
use crate::limits::{RESERVE_FACTOR, SHARE_PASSWORD_CONCURRENCY, SHARE_PASSWORDS_WAITING_MAX};

/// PBKDF2-HMAC-SHA-256 iterations, as OWASP recommends. Changing this invalidates all stored passwords.
const ROUNDS: NonZeroU32 = match NonZeroU32::new(600_000) {
    Some(rounds) => rounds,
    None => NonZeroU32::MIN,
};

/// Hashes passwords with limited concurrency. Further requests wait.
pub(crate) struct Passwords {
    workers: FairPool,
    /// One permit per waiting request, which bounds the length of the wait.
    pub(crate) limit: Limit,
}

impl Passwords {
    pub(crate) fn new(clock: &SharedClock) -> Self {
        let waiting = SHARE_PASSWORDS_WAITING_MAX;
        Self {
            workers: FairPool::strict(SHARE_PASSWORD_CONCURRENCY, clock.clone()).named("password_threads"),
            limit: Limit::new("passwords", waiting, RESERVE_FACTOR * waiting, clock),
        }
    }

    /// Returns the hash that the filer stores for a share's password. The work counts against `tenant`.
    ///
    /// # Errors
    /// Returns `invalid_argument` for an empty or overlong password, and `overloaded` if too many requests
    /// are waiting.
    pub(crate) async fn hash(
        &self,
        tenant: TenantId,
        password: String,
        reference: &str,
    ) -> Result<[u8; 32], Failure> {
        self.hash_for(Owner::tenant(tenant), password, reference).await
    }

    /// Like [`Passwords::hash`], for work that counts against any owner.
    pub(crate) async fn hash_for(
        &self,
        owner: Owner,
        password: String,
        reference: &str,
    ) -> Result<[u8; 32], Failure> {
        if password.is_empty() || password.len() > SHARE_PASSWORD_BYTES_MAX {
            let message = format!("a password must have 1 to {SHARE_PASSWORD_BYTES_MAX} bytes");
            return Err(Failure::new(ErrorCode::InvalidArgument, message));
        }
        let salt = Sha256::new().chain_update(b"haystore share password").chain_update(reference).finalize();
        self.run_limited(owner, move || pbkdf2_hash(&salt, password.as_bytes())).await
    }

    async fn run_limited<T: Send + 'static>(
        &self,
        owner: Owner,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _wait_permit = self.limit.try_take(owner, 1)?;
        let failed = || Failure::new(ErrorCode::Internal, "cannot hash the password");
        let permit = self.workers.take(owner, 1).await;
        // The permit moves into the job, so that a client disconnect does not let another hash start before
        // this one ends.
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        work.await.map_err(|_| failed())
    }
}

fn pbkdf2_hash(salt: &[u8], password: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, salt, password, &mut hash);
    hash
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, mpsc};

    use futures::FutureExt;
    use hay_common::clock::SystemClock;

    use super::*;
    use crate::admission::current_owner;
    use crate::admission::testing::{LightWait, assert_pool_is_fair, runtime_clock};

    #[tokio::test(start_paused = true)]
    async fn queue_and_workers_are_shared_fairly() {
        let passwords = Passwords::new(&runtime_clock());
        assert_pool_is_fair(LightWait::Never, async || passwords.limit.try_take(current_owner(), 1).ok())
            .await;
        let worker = async || Some(passwords.workers.take(current_owner(), 1).await);
        assert_pool_is_fair(LightWait::OneRelease, worker).await;
    }

    #[tokio::test]
    async fn disconnect_does_not_free_the_worker_and_waiters_are_limited() {
        let (passwords, (resume, wait)) = (Passwords::new(&SystemClock::shared()), mpsc::channel::<()>());
        let [busy, other] = [1, 2].map(|tenant| Owner::tenant(TenantId::from_random(tenant)));
        let mut first = Box::pin(passwords.run_limited(busy, move || wait.recv()));
        assert!(first.as_mut().now_or_never().is_none());
        drop(first);
        let mut waiting: Vec<_> = (0..SHARE_PASSWORDS_WAITING_MAX)
            .map(|n| Box::pin(passwords.run_limited(busy, move || n)))
            .collect();
        for next in &mut waiting {
            assert!(next.now_or_never().is_none());
        }
        assert_eq!(passwords.workers.status().held, 1, "the first hash is still running");
        assert_eq!(passwords.run_limited(busy, || 0).await.unwrap_err().code, ErrorCode::Overloaded);
        let mut late = Box::pin(passwords.run_limited(other, || 7));
        assert!(late.as_mut().now_or_never().is_none());
        resume.send(()).unwrap();
        assert_eq!(late.await, Ok(7), "another tenant does not wait for the backlog");
        for (n, next) in waiting.into_iter().enumerate() {
            assert_eq!(next.await, Ok(n));
        }
    }

    #[tokio::test]
    async fn two_tenants_that_fill_the_queue_do_not_hold_back_a_third() {
        let passwords = Passwords::new(&SystemClock::shared());
        let tenant = |number| Owner::tenant(TenantId::from_random(number));
        let running = passwords.workers.take(tenant(1), 1).await;
        let hashed = Arc::new(AtomicUsize::new(0));
        let count = || {
            let hashed = hashed.clone();
            move || hashed.fetch_add(1, Ordering::Relaxed)
        };
        let mut backlog = Vec::new();
        for heavy in [1, 2] {
            loop {
                let mut next = Box::pin(passwords.run_limited(tenant(heavy), count()));
                match next.as_mut().now_or_never() {
                    None => backlog.push(next),
                    Some(refused) => break assert_eq!(refused.unwrap_err().code, ErrorCode::Overloaded),
                }
            }
        }
        let mut light = Box::pin(passwords.run_limited(tenant(3), count()));
        assert!(light.as_mut().now_or_never().is_none());
        drop(running);
        let (hashed_before, _) = tokio::join!(light, futures::future::join_all(backlog));
        assert!(hashed_before.unwrap() <= 2, "each heavy tenant gets one turn at most");
    }

    #[tokio::test]
    async fn hash_depends_on_the_share_reference() {
        let passwords = Passwords::new(&SystemClock::shared());
        let tenant = TenantId::from_random(1);
        let hash =
            async |password: &str, reference| passwords.hash(tenant, password.to_owned(), reference).await;
        let first = hash("secret", "hays_1").await.unwrap();
        assert_eq!(hash("secret", "hays_1").await, Ok(first));
        assert_ne!(hash("secret", "hays_2").await, Ok(first));
        assert_ne!(hash("Secret", "hays_1").await, Ok(first));
        for bad in [String::new(), "x".repeat(SHARE_PASSWORD_BYTES_MAX + 1)] {
            assert_eq!(hash(&bad, "hays_1").await.unwrap_err().code, ErrorCode::InvalidArgument);
        }
    }
}
