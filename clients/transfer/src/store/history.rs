//! Tells whether a stored directory has gone back in time.
//!
//! A *position* is a cursor of a source's change feed, with a digest that names the source. A target keeps it from
//! before it receives the changes up to there. A source that does not know the cursor is older than the target.

use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};

/// What a position proves about a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The directory's feed knows the cursor.
    Known,
    /// The directory was restored to an earlier time, or replaced.
    Gone,
    /// The position names the directory, but its feed no longer reaches back to the cursor.
    Expired,
    /// The position belongs to another directory.
    Foreign,
}

/// Identifies a source without revealing its path to the target's readers. The id of the caller's tenant differs
/// between stores.
pub fn source_id(tenant: &str, path: &str) -> String {
    content_hash(format!("{tenant} {path}").as_bytes()).to_string()
}

pub fn position(tenant: &str, path: &str, cursor: &str) -> String {
    format!("{} {cursor}", source_id(tenant, path))
}

/// The change feed of a source directory.
pub struct History<'a> {
    client: &'a Client,
    root: &'a RemotePath,
    id: String,
}

impl<'a> History<'a> {
    pub fn new(client: &'a Client, root: &'a RemotePath, tenant: &str) -> Self {
        Self { client, root, id: source_id(tenant, &root.absolute()) }
    }

    pub async fn test(&self, position: &str) -> Result<Verdict, ApiError> {
        let Some((_, cursor)) = position.split_once(' ').filter(|(id, _)| *id == self.id) else {
            return Ok(Verdict::Foreign);
        };
        match self.client.changes(self.root, Some(cursor), 0).await {
            Ok(_) => Ok(Verdict::Known),
            Err(error) if error.is_expired_cursor() => Ok(Verdict::Expired),
            Err(error) if error.code() == Some(ErrorCode::InvalidArgument) => Ok(Verdict::Foreign),
            Err(error) if error.code() == Some(ErrorCode::ChangesGone) => Ok(Verdict::Gone),
            Err(error) => Err(error),
        }
    }
}

/// What a single run learns from the position that its target has.
#[derive(Debug, Default)]
pub struct Review {
    /// `None` if there is no position to test.
    verdict: Option<Verdict>,
    /// The source's position after the listing. `None` if it has no feed for this caller.
    current: Option<String>,
}

impl Review {
    /// Tests the position `saved`. It must follow the listing of `root`, which is then known to be of this history.
    pub async fn of(client: &Client, root: &RemotePath, saved: Option<&str>) -> Result<Self, ApiError> {
        // A snapshot or the trash is named in order to go back in time.
        if root.original() != root.as_str() {
            return Ok(Self::default());
        }
        let tenant = client.whoami().await?.tenant.to_string();
        let history = History::new(client, root, &tenant);
        let reviewed = client.with_retries(|| async {
            let cursor = client.changes(root, None, 0).await?.next;
            let verdict = match saved {
                Some(saved) => Some(history.test(saved).await?),
                None => None,
            };
            Ok::<_, ApiError>(Self { verdict, current: Some(position(&tenant, &root.absolute(), &cursor)) })
        });
        match reviewed.await {
            Err(error) if matches!(error.code(), Some(ErrorCode::Forbidden | ErrorCode::NotFound)) => {
                Ok(Self::default())
            }
            reviewed => reviewed,
        }
    }

    pub fn is_source_restored(&self) -> bool {
        self.verdict == Some(Verdict::Gone)
    }

    /// Whether the source knows the target's position.
    pub fn is_known(&self) -> bool {
        self.verdict == Some(Verdict::Known)
    }

    /// The position that the target must get before it is changed.
    pub fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }
}
