//! Passwords of shares. What the filer keeps of one is made here, slowly, where nobody waits for it but who sent it.
//!
//! The salt follows from the share's reference, which nobody keeps either. So whoever has stolen the metadata can't even begin to try passwords.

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

/// Rounds of PBKDF2 with HMAC-SHA-256, as OWASP advises. With another number no password fits any more.
const ROUNDS: NonZeroU32 = match NonZeroU32::new(600_000) {
    Some(rounds) => rounds,
    None => NonZeroU32::MIN,
};

/// Hashes passwords, a few at once: further ones wait for their turn.
pub(crate) struct Passwords {
    turns: Arc<Semaphore>,
    /// One permit for each request that waits. Each has a place among the requests in work, too, and those are for everybody.
    places: Arc<Semaphore>,
    /// What each tenant has of them.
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
    /// What the filer knows a share's password by, for somebody of a tenant.
    ///
    /// # Errors
    /// `invalid_argument` for one that is empty or too long; `overloaded` where too many wait.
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
        // Whoever sent it may be gone before it is done, and others must not begin by that: so the turn goes with the work.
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
