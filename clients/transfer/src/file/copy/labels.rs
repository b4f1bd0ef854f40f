//! Gives a copy the labels of its source, and finds out what it lacks.
//!
//! A file's labels are written in the commit that publishes it, so a copy is never served without its
//! `Content-Encoding`. Within a store, the filer takes them from the source. Between stores, the client reads them
//! beside the data, and states them in its write.
//!
//! - The client checks the result. If the source has labels or encryption, it reads the copy's, and reports each
//!   difference. It repeats a refused write without the tags.
//! - Listings have no labels. A comparison reads those of the files with equal data, 128 to a request, and writes a
//!   file again if they differ. A large file is then its own base.
//! - ACLs name accounts of the source's store, and a copied lock could not be undone, so neither is copied.

use hay_api::{Labels, WriteCheckRequest};
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_common::shell;
use hay_http_client::ApiError;
use hay_transfer_types::{Error, ErrorKind};

use super::stores::{Attempt, CopyError};
use crate::plan::labels::{Gaps, Reported};

/// The labels of the version that is copied.
pub(super) struct SourceLabels {
    reported: Reported,
    /// What the write states, if anything.
    stated: Option<Labels>,
}

/// Reads the source's labels. This can run beside the request for its data.
pub(super) async fn read(attempt: Attempt<'_>) -> Result<Reported, CopyError> {
    let Attempt { stores, file, .. } = attempt;
    stores.source.labels(&file.from, file.size).await.map_err(CopyError::of_source)
}

/// Fails unless a policy of the target encrypts the copy, or allows plaintext there.
async fn refuse_plaintext(attempt: Attempt<'_>) -> Result<(), CopyError> {
    let Attempt { stores, file, .. } = attempt;
    let target = &stores.target.client;
    let request = WriteCheckRequest { path: file.to.absolute(), ..Default::default() };
    let prospect =
        target.with_retries(|| target.check_write(&request)).await.map_err(CopyError::of_target)?;
    if prospect.encryption.is_some() {
        return Ok(());
    }
    let directory = request.path.rsplit_once('/').map_or("", |(directory, _)| directory);
    let message = format!(
        "the source's file is encrypted, and the target has no encryption setting for it; in the target, run `hay \
         encryption set {} tenant` and `hay encryption apply`, or set `none` to allow plaintext",
        shell::word(format!("{directory}/"))
    );
    Err(CopyError::Target(Error::new(ErrorKind::UnsafeTarget, message)))
}

impl SourceLabels {
    /// `etag` is that of the version that is copied. If `reported` describes another one, the labels must be the same
    /// in a second read, so that appends do not interrupt a copy.
    pub async fn new(
        attempt: Attempt<'_>,
        mut reported: Reported,
        etag: ContentHash,
    ) -> Result<Self, CopyError> {
        let file = attempt.file;
        if reported.etag() != Some(etag) {
            let later = read(attempt).await?;
            // A file that has gone does not show whether it was encrypted.
            if later == Reported::Absent || later.etag() != Some(etag) && later.labels() != reported.labels()
            {
                return Err(CopyError::of_source(ApiError::Changed { path: file.from.display() }));
            }
            reported = later;
        }
        if reported.is_encrypted() {
            refuse_plaintext(attempt).await?;
        }
        // A file that is written again with the same data can keep its old labels, unless the write states none.
        let may_keep_old = !file.unless_equal && file.base.as_ref() == Some(&file.to);
        let stated = reported.labels().filter(|_| reported.has_labels() || may_keep_old);
        Ok(Self { reported, stated })
    }

    /// Publishes the file with `write`, and leaves out the tags if the target refuses them.
    pub async fn publish<T, F>(
        &self,
        attempt: Attempt<'_>,
        write: impl Fn(Option<Labels>) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut stated = self.stated.clone();
        loop {
            let written = attempt.publish(write(stated.clone())).await;
            match (written.as_ref().err().and_then(ApiError::code), &mut stated) {
                (Some(ErrorCode::Forbidden), Some(labels)) if !labels.tags.is_empty() => labels.tags.clear(),
                _ => return written,
            }
        }
    }

    /// Checks the published copy, because a policy of the target can refuse its tags or require less encryption.
    pub async fn gaps(&self, attempt: Attempt<'_>) -> Gaps {
        let Attempt { stores, file, .. } = attempt;
        let mut copy = Reported::Absent;
        if self.reported.needs_check() {
            copy = stores.target.labels(&file.to, file.size).await.unwrap_or(Reported::Absent);
        }
        Gaps::between(&self.reported, &copy)
    }
}
