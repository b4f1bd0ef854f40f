//! Keeps one version of the source readable while it is copied (docs/reference/http.md).
//!
//! If the source's version is replaced before it has been read, the client opens a handle and copies the version that
//! this holds. A replaced version counts against the source's quota from the first renewal, after a minute. If the
//! source refuses the handle or its renewals, the copy fails with `changed`, and the message has the cause.

use hay_api::HandleRequest;
use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};
use hay_transfer_types::{Error, ErrorKind};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::stores::CopyError;
use crate::limits::COPY_HANDLE_RENEW_INTERVAL;

/// Dropping it closes the handle in the background.
pub(super) struct Handle {
    /// Replaces the file's path in reads.
    pub address: RemotePath,
    closing: oneshot::Sender<()>,
    /// Ends with the error of the last renewal.
    renewals: JoinHandle<Option<ApiError>>,
}

impl Handle {
    pub async fn open(client: &Client, path: &RemotePath) -> Result<Self, CopyError> {
        let request = HandleRequest {
            path: path.absolute(),
            holder: client.random().u128() as u64,
            ..Default::default()
        };
        let opened =
            client.with_retries(|| client.hold_file(&request)).await.map_err(|error| refused(&error))?;
        let address = RemotePath::parse(&opened.address).map_err(CopyError::of_source)?;
        let (closing, closed) = oneshot::channel();
        let renewals =
            tokio::spawn(renew(client.clone(), HandleRequest { path: opened.address, ..request }, closed));
        Ok(Self { address, closing, renewals })
    }

    /// Closes the handle, and returns the result of the copy. A handle that has lapsed must not look like a deleted file.
    pub async fn close<T>(self, copied: Result<T, CopyError>) -> Result<T, CopyError> {
        drop(self.closing);
        let refusal = self.renewals.await.ok().flatten();
        match copied {
            Err(CopyError::Source(error)) if error.is(ErrorCode::NotFound) => Err(match refusal {
                Some(refusal) => refused(&refusal),
                None => refused(&error),
            }),
            copied => copied,
        }
    }
}

async fn renew(
    client: Client,
    mut request: HandleRequest,
    mut closed: oneshot::Receiver<()>,
) -> Option<ApiError> {
    let mut refusal = None;
    while tokio::time::timeout(COPY_HANDLE_RENEW_INTERVAL, &mut closed).await.is_err() {
        // Once the handle has lapsed, the renewals no longer say why.
        match client.hold_file(&request).await {
            Err(error) if error.code() == Some(ErrorCode::NotFound) && refusal.is_some() => {}
            renewed => refusal = renewed.err(),
        }
    }
    request.close = true;
    // If this fails, the handle lapses.
    let _ = client.hold_file(&request).await;
    refusal
}

fn refused(cause: &impl std::fmt::Display) -> CopyError {
    let message = format!(
        "the file changes faster than it can be copied, and the source did not keep a version readable ({cause}); \
         allow that, or copy a snapshot"
    );
    CopyError::Source(Error::new(ErrorKind::Changed, message))
}
