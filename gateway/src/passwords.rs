//! Hashes share passwords. The slow hash runs in the gateway, so that it delays no filer commands.
//!
//! The salt is derived from the share's reference, which is not stored either. Stolen metadata is therefore
//! not enough to guess passwords offline.

use std::num::NonZeroU32;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::SHARE_PASSWORD_BYTES_MAX;
use ring::pbkdf2;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::fair_share::{PerCallerLimit, try_acquire};
use crate::limits::{SHARE_PASSWORD_CONCURRENCY, SHARE_PASSWORDS_WAITING_MAX};

/// PBKDF2-HMAC-SHA-256 iterations, as OWASP recommends. Changing this invalidates all stored passwords.
const ROUNDS: NonZeroU32 = match NonZeroU32::new(600_000) {
    Some(rounds) => rounds,
    None => NonZeroU32::MIN,
};

/// Hashes passwords with limited concurrency. Further requests wait.
pub(crate) struct Passwords {
    workers: Arc<Semaphore>,
    /// One permit per waiting request. This is limited because each also holds one of the gateway's shared
    /// request permits.
    wait_permits: Arc<Semaphore>,
    /// Each tenant's share of those permits.
    tenant_shares: PerCallerLimit<TenantId>,
}

impl Default for Passwords {
    fn default() -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Self {
            workers: semaphore(SHARE_PASSWORD_CONCURRENCY),
            wait_permits: semaphore(SHARE_PASSWORDS_WAITING_MAX),
            tenant_shares: PerCallerLimit::new(SHARE_PASSWORDS_WAITING_MAX),
        }
    }
}

impl Passwords {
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
        if password.is_empty() || password.len() > SHARE_PASSWORD_BYTES_MAX {
            let message = format!("a password must have 1 to {SHARE_PASSWORD_BYTES_MAX} bytes");
            return Err(Failure::new(ErrorCode::InvalidArgument, message));
        }
        let _share = self.tenant_shares.take(tenant, 1)?;
        let salt = Sha256::new().chain_update(b"haystore share password").chain_update(reference).finalize();
        self.run_limited(move || pbkdf2_hash(&salt, password.as_bytes())).await
    }

    async fn run_limited<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _wait_permit = try_acquire(&self.wait_permits)?;
        let failed = || Failure::new(ErrorCode::Internal, "cannot hash the password");
        let permit = Arc::clone(&self.workers).acquire_owned().await.map_err(|_| failed())?;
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
    use std::sync::mpsc;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn disconnect_does_not_free_the_worker_and_waiters_are_limited() {
        let (passwords, (resume, wait)) = (Passwords::default(), mpsc::channel::<()>());
        let mut first = Box::pin(passwords.run_limited(move || wait.recv()));
        assert!(first.as_mut().now_or_never().is_none());
        drop(first);
        let mut waiting: Vec<_> =
            (0..SHARE_PASSWORDS_WAITING_MAX).map(|n| Box::pin(passwords.run_limited(move || n))).collect();
        for next in &mut waiting {
            assert!(next.now_or_never().is_none());
        }
        assert_eq!(passwords.workers.available_permits(), 0, "the first hash is still running");
        assert_eq!(passwords.run_limited(|| 0).await.unwrap_err().code, ErrorCode::Overloaded);
        resume.send(()).unwrap();
        for (n, next) in waiting.into_iter().enumerate() {
            assert_eq!(next.await, Ok(n));
        }
    }

    #[tokio::test]
    async fn hash_depends_on_the_share_reference() {
        let passwords = Passwords::default();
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
