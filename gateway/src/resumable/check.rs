//! Verifies an upload's whole-file digest. This rereads all its data, so only one check runs per upload, and
//! only while a client waits for it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use hay_client::filer::Upload;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{TenantId, UploadId};
use hay_common::limits::RPC_STREAM_DEPTH;
use hay_common::model::Chunk;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::Ongoing;
use super::stored::read_all;
use crate::app::App;
use crate::compose::Turns;
use crate::ingest::finish::check_digest;
use crate::limits::CUT_ANEW_AT_ONCE;

/// The uploads being reread, each with a token that is cancelled when the read ends.
pub(crate) struct Checks {
    reading: Mutex<HashMap<UploadId, CancellationToken>>,
    /// One permit per upload being rechunked.
    cuts: Semaphore,
    /// A per-tenant lock, taken before the permit. Otherwise a tenant that completes many uploads could block
    /// all others for hours.
    turns: Turns,
}

impl Default for Checks {
    fn default() -> Self {
        Self { reading: Mutex::default(), cuts: Semaphore::new(CUT_ANEW_AT_ONCE), turns: Turns::default() }
    }
}

/// Registers an upload as being reread until dropped.
struct Place<'c>(&'c Checks, UploadId);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(over) = self.0.reading.lock().remove(&self.1) {
            over.cancel();
        }
    }
}

impl Checks {
    /// Registers an upload. If it is already being reread, returns the token that signals the end of that
    /// read.
    fn enter(&self, upload: UploadId) -> Result<Place<'_>, CancellationToken> {
        match self.reading.lock().entry(upload) {
            Entry::Occupied(there) => Err(there.get().clone()),
            Entry::Vacant(free) => {
                free.insert(CancellationToken::new());
                Ok(Place(self, upload))
            }
        }
    }

    /// Runs `work` to rechunk an upload into `tree`, even if the client disconnects. If another request is
    /// already rereading the upload, waits for it and returns `None`.
    ///
    /// # Errors
    /// Returns `unavailable` if the client disconnects during that wait. Otherwise each abandoned request
    /// could cause another full read.
    pub(super) async fn cut<T>(
        &self,
        (tree, upload): (TenantId, UploadId),
        gone: &CancellationToken,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, Failure> {
        let _place = match self.enter(upload) {
            Ok(place) => place,
            Err(over) => {
                return tokio::select! {
                    biased;
                    () = gone.cancelled() => Err(nobody_waits()),
                    () = over.cancelled() => Ok(None),
                };
            }
        };
        let _turn = self.turns.take((tree, String::new())).await;
        // The semaphore is never closed.
        let _permit = self.cuts.acquire().await;
        Ok(Some(work.await))
    }

    /// Runs `check`, and cancels it if the client disconnects.
    ///
    /// # Errors
    /// Returns `overloaded` while another request is checking the upload, or the error of `check`.
    pub(super) async fn run(
        &self,
        upload: UploadId,
        gone: &CancellationToken,
        check: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let _place = self.enter(upload).map_err(|_| {
            let text = "another request has the upload compared with its SHA-256: ask again in a moment";
            Failure::new(ErrorCode::Overloaded, text)
        })?;
        tokio::select! {
            checked = check => checked,
            () = gone.cancelled() => Err(nobody_waits()),
        }
    }
}

pub(super) fn nobody_waits() -> Failure {
    Failure::new(ErrorCode::Unavailable, "nobody waits for the answer")
}

/// Rereads an upload and compares its SHA-256 with `digest`.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the filer or the volume servers.
pub(super) async fn check_whole(
    app: &App,
    at: &Ongoing,
    (upload, first): (&Upload, Option<Chunk>),
    digest: [u8; 32],
) -> Result<(), Failure> {
    if let (1, Some(only)) = (upload.seen.chunks, first) {
        return check_digest(Some(digest), only.hash.0);
    }
    let (parts, mut waiting) = mpsc::channel::<Bytes>(RPC_STREAM_DEPTH);
    let hashing = tokio::task::spawn_blocking(move || {
        let mut hasher = Sha256::new();
        while let Some(part) = waiting.blocking_recv() {
            hasher.update(&part);
        }
        hasher.finalize().into()
    });
    read_all(app, (at, upload), &parts, false).await?;
    drop(parts);
    let found =
        hashing.await.map_err(|_| Failure::new(ErrorCode::Internal, "hashing the upload did not end"))?;
    check_digest(Some(digest), found)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_upload_is_checked_once_at_a_time_and_for_somebody() {
        let (checks, one, gone) = (Checks::default(), UploadId::from_random(1), CancellationToken::new());
        let code = |result: Result<(), Failure>| result.map_err(|failure| failure.code);
        let nested = async {
            let again = checks.run(one, &gone, async { panic!("it is being read") }).await;
            assert_eq!(code(again), Err(ErrorCode::Overloaded));
            checks.run(UploadId::from_random(2), &gone, async { Ok(()) }).await
        };
        assert_eq!(code(checks.run(one, &gone, nested).await), Ok(()));
        let client_goes = async {
            gone.cancel();
            std::future::pending().await
        };
        assert_eq!(code(checks.run(one, &gone, client_goes).await), Err(ErrorCode::Unavailable));
        let next = CancellationToken::new();
        assert_eq!(code(checks.run(one, &next, async { Ok(()) }).await), Ok(()), "its place is free");
    }

    #[tokio::test]
    async fn who_asks_while_an_upload_is_cut_waits_for_it() {
        let (checks, one) = (Checks::default(), (TenantId::from_random(1), UploadId::from_random(1)));
        let (here, gone) = (CancellationToken::new(), CancellationToken::new());
        let (done, wait) = tokio::sync::oneshot::channel();
        let mut first = Box::pin(checks.cut(one, &gone, wait));
        assert!(futures::poll!(&mut first).is_pending());
        let again = |client| Box::pin(checks.cut(one, client, async { panic!("it is being cut") }));
        let (mut second, mut third) = (again(&here), again(&gone));
        assert!(futures::poll!(&mut second).is_pending() && futures::poll!(&mut third).is_pending());
        gone.cancel();
        assert!(third.await.is_err_and(|failure| failure.code == ErrorCode::Unavailable));
        assert!(futures::poll!(&mut first).is_pending(), "it goes on without its client");
        done.send(7).unwrap();
        assert_eq!(first.await.unwrap(), Some(Ok(7)));
        assert_eq!(second.await.unwrap(), None::<()>);
        assert_eq!(checks.cut(one, &here, async { 8 }).await.unwrap(), Some(8), "its place is free");
    }

    #[tokio::test]
    async fn a_tenant_that_completes_many_uploads_keeps_no_other_waiting() {
        let (checks, here) = (Checks::default(), CancellationToken::new());
        let place = |tenant, n| (TenantId::from_random(tenant), UploadId::from_random(n));
        let mut many: Vec<_> = (0..2 * CUT_ANEW_AT_ONCE as u128)
            .map(|n| Box::pin(checks.cut(place(1, n), &here, std::future::pending::<()>())))
            .collect();
        for one in &mut many {
            assert!(futures::poll!(one).is_pending());
        }
        let other = checks.cut(place(2, 100), &here, async { 7 }).now_or_never().expect("a permit is left");
        assert_eq!(other.unwrap(), Some(7));
    }
}
