//! Why the off-site copy could not be written or read.

use hay_bucket::{BucketError, ObjectFault};
use hay_common::error::{ErrorCode, Failure};

const ALTERED: &str = "is truncated or altered, or needs a newer cluster key file";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OffsiteError {
    /// The bucket works, but one object is unusable.
    #[error("the off-site object {name} {cause}")]
    Damaged { name: String, cause: &'static str },
    #[error("{0}")]
    Failed(String),
}

impl OffsiteError {
    /// Wraps any error, with its chain of causes.
    pub fn other(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let error: Box<dyn std::error::Error> = error.into();
        let chain = std::iter::successors(Some(&*error), |error| error.source());
        Self::Failed(chain.map(ToString::to_string).collect::<Vec<_>>().join(": "))
    }

    pub(crate) fn altered(name: &str) -> Self {
        Self::Damaged { name: name.to_owned(), cause: ALTERED }
    }

    /// Whether the bytes were read, and failed authentication.
    pub fn is_altered(&self) -> bool {
        matches!(self, Self::Damaged { cause: ALTERED, .. })
    }

    pub(crate) fn of_read(name: &str, error: BucketError) -> Self {
        match error.object_fault() {
            Some(ObjectFault::Absent) => Self::Damaged { name: name.to_owned(), cause: "is missing" },
            Some(ObjectFault::Short) => Self::Damaged { name: name.to_owned(), cause: "is truncated" },
            Some(ObjectFault::Archived) | None => error.into(),
        }
    }
}

/// The bucket's errors name the cold tier's settings.
impl From<BucketError> for OffsiteError {
    fn from(error: BucketError) -> Self {
        let rename =
            |text: String, key: &str| text.replace(&format!("cold.{key}"), &format!("offsite.{key}"));
        let text = error.to_string().replace("list and delete", "list and, only for pruning, delete");
        Self::Failed(
            ["url", "endpoint", "region", "credentials", "addressing", "storage_class"]
                .into_iter()
                .fold(text, rename),
        )
    }
}

impl From<Failure> for OffsiteError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.message)
    }
}

impl From<OffsiteError> for Failure {
    fn from(error: OffsiteError) -> Self {
        let is_damaged = matches!(error, OffsiteError::Damaged { .. });
        Self::new(if is_damaged { ErrorCode::Corrupt } else { ErrorCode::Unavailable }, error.to_string())
    }
}

/// Returns `None` for a damaged object.
pub(crate) fn if_intact<T>(result: Result<T, OffsiteError>) -> Result<Option<T>, OffsiteError> {
    match result {
        Err(OffsiteError::Damaged { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// Keeps work on many bytes off the threads that serve requests.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, OffsiteError> + Send + 'static,
) -> Result<T, OffsiteError> {
    tokio::task::spawn_blocking(work).await.map_err(OffsiteError::other)?
}
