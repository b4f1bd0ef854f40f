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

use crate::app::App;
use crate::limits::{SHARE_PASSWORDS_AT_ONCE, SHARE_PASSWORDS_WAITING_MAX};
use crate::portions::Portions;

/// PBKDF2-HMAC-SHA-256 iterations, as OWASP recommends. Changing this invalidates all stored passwords.
const ROUNDS: NonZeroU32 = match NonZeroU32::new(600_000) {
    Some(rounds) => rounds,
    None => NonZeroU32::MIN,
};

/// Hashes passwords with limited concurrency. Further requests wait.
pub(crate) struct Passwords {
    turns: Arc<Semaphore>,
    /// One permit per waiting request. This is limited because each also holds one of the gateway's shared
    /// request permits.
    places: Arc<Semaphore>,
    /// Each tenant's share of those permits.
    portions: Portions<TenantId>,
}

impl Default for Passwords {
    fn default() -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Self {
            turns: semaphore(SHARE_PASSWORDS_AT_ONCE),
            places: semaphore(SHARE_PASSWORDS_WAITING_MAX),
            portions: Portions::of(SHARE_PASSWORDS_WAITING_MAX),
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
            let text = format!("a password has 1 to {SHARE_PASSWORD_BYTES_MAX} bytes");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        let _portion = self.portions.take(tenant, 1)?;
        let salt = Sha256::new().chain_update(b"haystore share password").chain_update(reference).finalize();
        self.in_turn(move || slow(&salt, password.as_bytes())).await
    }

    async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let _place = App::enter(&self.places)?;
        let failed = || Failure::new(ErrorCode::Internal, "a password could not be hashed");
        let turn = Arc::clone(&self.turns).acquire_owned().await.map_err(|_| failed())?;
        // The permit moves into the job, so that a client disconnect does not let another hash start before
        // this one ends.
        let work = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            work()
        });
        work.await.map_err(|_| failed())
    }
}

fn slow(salt: &[u8], password: &[u8]) -> [u8; 32] {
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
    async fn whoever_goes_away_makes_no_room_for_more_work_and_few_wait() {
        let (passwords, (go_on, wait)) = (Passwords::default(), mpsc::channel::<()>());
        let mut first = Box::pin(passwords.in_turn(move || wait.recv()));
        assert!(first.as_mut().now_or_never().is_none());
        drop(first);
        let mut waiting: Vec<_> =
            (0..SHARE_PASSWORDS_WAITING_MAX).map(|n| Box::pin(passwords.in_turn(move || n))).collect();
        for next in &mut waiting {
            assert!(next.now_or_never().is_none());
        }
        assert_eq!(passwords.turns.available_permits(), 0, "the first is still at work");
        assert_eq!(passwords.in_turn(|| 0).await.unwrap_err().code, ErrorCode::Overloaded);
        go_on.send(()).unwrap();
        for (n, next) in waiting.into_iter().enumerate() {
            assert_eq!(next.await, Ok(n));
        }
    }

    #[tokio::test]
    async fn a_password_is_another_with_each_reference() {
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
