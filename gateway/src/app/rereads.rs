//! Limits the rereading of uploads at completion, to verify a digest, to compute an MD5 or to rechunk. Only
//! one request rereads an upload at a time, and a digest is verified only while a client waits for it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, UploadId};
use hay_fair::{FairPool, Owner};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::limits::RECHUNK_CONCURRENCY;

/// The uploads being reread, each with a token that is cancelled when the read ends.
pub(crate) struct Rereads {
    in_progress: Mutex<HashMap<UploadId, CancellationToken>>,
    /// One permit per upload being rechunked. That can take hours, so each tenant gets only one.
    rechunk_permits: FairPool,
}

/// Registers an upload as being reread until dropped.
struct Registration<'c>(&'c Rereads, UploadId);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some(finished) = self.0.in_progress.lock().remove(&self.1) {
            finished.cancel();
        }
    }
}

impl Rereads {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self {
            in_progress: Mutex::default(),
            rechunk_permits: FairPool::elastic(1, RECHUNK_CONCURRENCY - 1, clock).named("rechunking"),
        }
    }

    /// Registers an upload. If it is already being reread, returns the token that signals the end of that
    /// read.
    fn register(&self, upload: UploadId) -> Result<Registration<'_>, CancellationToken> {
        match self.in_progress.lock().entry(upload) {
            Entry::Occupied(entry) => Err(entry.get().clone()),
            Entry::Vacant(free) => {
                free.insert(CancellationToken::new());
                Ok(Registration(self, upload))
            }
        }
    }

    /// Runs `work` to reread an upload, even if the client disconnects. If another request is already
    /// rereading the upload, waits for it and returns `None`.
    ///
    /// # Errors
    /// Returns `unavailable` if the client disconnects during that wait. Otherwise each abandoned request
    /// could cause another full read.
    pub(crate) async fn run<T>(
        &self,
        upload: UploadId,
        disconnected: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, Failure> {
        let _registration = match self.register(upload) {
            Ok(registration) => registration,
            Err(finished) => {
                return tokio::select! {
                    biased;
                    () = disconnected.cancelled() => Err(client_disconnected()),
                    () = finished.cancelled() => Ok(None),
                };
            }
        };
        Ok(Some(work.await))
    }

    /// Like [`Rereads::run`], to rechunk an upload into `tree`. Few of those run at once.
    pub(crate) async fn rechunk<T>(
        &self,
        tree: TenantId,
        upload: UploadId,
        disconnected: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, Failure> {
        let limited = async {
            let _permit = self.rechunk_permits.take(Owner::tenant(tree), 1).await;
            work.await
        };
        self.run(upload, disconnected, limited).await
    }

    /// Runs `work` once no other request is rereading the upload. The caller bounds how many wait or run.
    pub(crate) async fn exclusive<T>(&self, upload: UploadId, work: impl Future<Output = T>) -> T {
        loop {
            match self.register(upload) {
                Ok(_registration) => return work.await,
                Err(finished) => finished.cancelled().await,
            }
        }
    }

    /// Runs `check`, and cancels it if the client disconnects.
    ///
    /// # Errors
    /// Returns `overloaded` while another request is checking the upload, or the error of `check`.
    pub(crate) async fn verify_digest(
        &self,
        upload: UploadId,
        disconnected: &CancellationToken,
        check: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let _registration = self.register(upload).map_err(|_| {
            let message = "another request is verifying the upload's SHA-256; try again later";
            Failure::new(ErrorCode::Overloaded, message)
        })?;
        tokio::select! {
            checked = check => checked,
            () = disconnected.cancelled() => Err(client_disconnected()),
        }
    }
}

pub(crate) fn client_disconnected() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the client has disconnected")
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hay_common::clock::SystemClock;

    use super::*;
    use crate::admission::current_owner;
    use crate::admission::testing::{LightWait, assert_pool_is_fair, runtime_clock};

    #[tokio::test(start_paused = true)]
    async fn rechunking_is_shared_fairly() {
        let rereads = Rereads::new(runtime_clock());
        let permit = async || Some(rereads.rechunk_permits.take(current_owner(), 1).await);
        assert_pool_is_fair(LightWait::Never, permit).await;
    }

    #[tokio::test]
    async fn digest_check_is_exclusive_and_ends_on_disconnect() {
        let (rereads, upload, disconnected) =
            (Rereads::new(SystemClock::shared()), UploadId::from_random(1), CancellationToken::new());
        let code = |result: Result<(), Failure>| result.map_err(|failure| failure.code);
        let nested = async {
            let again =
                rereads.verify_digest(upload, &disconnected, async { panic!("it is being read") }).await;
            assert_eq!(code(again), Err(ErrorCode::Overloaded));
            rereads.verify_digest(UploadId::from_random(2), &disconnected, async { Ok(()) }).await
        };
        assert_eq!(code(rereads.verify_digest(upload, &disconnected, nested).await), Ok(()));
        let disconnect = async {
            disconnected.cancel();
            std::future::pending().await
        };
        assert_eq!(
            code(rereads.verify_digest(upload, &disconnected, disconnect).await),
            Err(ErrorCode::Unavailable)
        );
        let next = CancellationToken::new();
        assert_eq!(
            code(rereads.verify_digest(upload, &next, async { Ok(()) }).await),
            Ok(()),
            "the upload is unregistered"
        );
    }

    #[tokio::test]
    async fn second_request_waits_for_rechunking() {
        let (rereads, upload) =
            (Rereads::new(SystemClock::shared()), (TenantId::from_random(1), UploadId::from_random(1)));
        let (connected, disconnected) = (CancellationToken::new(), CancellationToken::new());
        let (done, wait) = tokio::sync::oneshot::channel();
        let mut first = Box::pin(rereads.rechunk(upload.0, upload.1, &disconnected, wait));
        assert!(futures::poll!(&mut first).is_pending());
        let again = |client| {
            Box::pin(rereads.rechunk(upload.0, upload.1, client, async { panic!("it is being rechunked") }))
        };
        let (mut second, mut third) = (again(&connected), again(&disconnected));
        assert!(futures::poll!(&mut second).is_pending() && futures::poll!(&mut third).is_pending());
        disconnected.cancel();
        assert!(third.await.is_err_and(|failure| failure.code == ErrorCode::Unavailable));
        assert!(futures::poll!(&mut first).is_pending(), "rechunking continues after a disconnect");
        done.send(7).unwrap();
        assert_eq!(first.await.unwrap(), Some(Ok(7)));
        assert_eq!(second.await.unwrap(), None::<()>);
        assert_eq!(
            rereads.rechunk(upload.0, upload.1, &connected, async { 8 }).await.unwrap(),
            Some(8),
            "the upload is unregistered"
        );
    }

    #[tokio::test]
    async fn two_tenants_cannot_block_rechunking() {
        let (rereads, connected) = (Rereads::new(SystemClock::shared()), CancellationToken::new());
        let (tenant, upload) = (TenantId::from_random, UploadId::from_random);
        let mut many: Vec<_> = (0..2 * RECHUNK_CONCURRENCY as u128)
            .map(|n| {
                Box::pin(rereads.rechunk(tenant(n % 2), upload(n), &connected, std::future::pending::<()>()))
            })
            .collect();
        for rechunking in &mut many {
            assert!(futures::poll!(rechunking).is_pending());
        }
        let other = rereads
            .rechunk(tenant(2), upload(100), &connected, async { 7 })
            .now_or_never()
            .expect("a permit is left");
        assert_eq!(other.unwrap(), Some(7));
    }
}
