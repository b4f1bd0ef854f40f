//! Why a call failed, and the message that an operator reads.
//!
//! Messages are built from [`Cause`] alone. They never quote object_store's errors or a response body, which
//! can echo the access key id and the signature.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, iter};

use object_store::client::HttpError;
use object_store::path::Path;

use crate::limits::DETAIL_CHARS_MAX;

/// Invalid settings or a failed call. The message names the bucket, the cause and the next step.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct BucketError {
    message: Arc<str>,
    fault: Option<ObjectFault>,
    pub(crate) outlook: Outlook,
}

/// Whether a failed call may succeed if it is repeated later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outlook {
    /// The bucket asks for fewer requests, or for the same one later.
    Throttled,
    /// An outage, or a wrong address, which looks the same.
    Unavailable,
    Permanent,
}

/// Why one object cannot be read from a bucket that works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectFault {
    Absent,
    /// The object ends before the requested range does.
    Short,
    /// The object is in a storage class that needs a restore request.
    Archived,
}

impl BucketError {
    pub(crate) fn new(message: impl Into<Arc<str>>) -> Self {
        Self { message: message.into(), fault: None, outlook: Outlook::Permanent }
    }

    /// `None` if the failure concerns the bucket rather than one object.
    pub fn object_fault(&self) -> Option<ObjectFault> {
        self.fault
    }
}

/// An HTTP status other than success, with the error code from the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub status: u16,
    pub code: Option<String>,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.code {
            Some(code) => write!(f, "{} {code}", self.status),
            None => write!(f, "{}", self.status),
        }
    }
}

/// The text of each variant continues a sentence whose subject is the bucket.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Cause {
    #[error("has no such object")]
    NoObject,
    #[error("has a truncated object")]
    ShortObject,
    #[error("has an archived object (403 InvalidObjectState)")]
    Archived,
    #[error("does not exist (404 NoSuchBucket)")]
    NoBucket,
    #[error("refused the credentials ({0})")]
    Denied(Refusal),
    #[error("is in another region or at another address ({0})")]
    WrongRegion(Refusal),
    #[error("is throttling requests or unavailable ({0})")]
    Throttled(Refusal),
    /// It does not tell whether the object exists, because the other request may be a delete, or may fail.
    #[error("had a concurrent request for the same object ({0})")]
    Conflict(Refusal),
    #[error("has a server error ({0})")]
    ServerError(Refusal),
    #[error("rejected the request ({0})")]
    Rejected(Refusal),
    #[error("does not implement a feature of the request ({0})")]
    Unsupported(Refusal),
    #[error("does not support conditional writes ({0} for a PUT with If-None-Match)")]
    RefusesConditions(Refusal),
    #[error("ignores conditional writes (a PUT with If-None-Match replaced an object)")]
    IgnoresConditions,
    #[error("archives new objects, so they cannot be read (403 InvalidObjectState)")]
    ArchivesUploads,
    #[error("is read-only for this process")]
    ReadOnly,
    #[error("is unreachable ({0})")]
    Unreachable(String),
    #[error("has no credentials, because the service that issues them failed ({0})")]
    NoCredentials(String),
    #[error("did not answer within {:.1} s", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("has too many requests in flight")]
    Busy,
    #[error("is not an existing directory")]
    NoDirectory,
    #[error("has lost its subdirectory {0} and seems to be unmounted")]
    Unmounted(String),
    #[error("has an I/O error ({0})")]
    Io(String),
    #[error("did not return the object that was just written")]
    Inconsistent,
    #[error("sent a reply that is not understood, or its credentials could not be loaded")]
    Unexpected,
}

impl Cause {
    fn outlook(&self) -> Outlook {
        match self {
            Self::Throttled(_) | Self::Conflict(_) => Outlook::Throttled,
            Self::ServerError(_)
            | Self::Unreachable(_)
            | Self::NoCredentials(_)
            | Self::Timeout(_)
            | Self::Busy => Outlook::Unavailable,
            _ => Outlook::Permanent,
        }
    }

    /// What this failure means if it concerns an object that has just been written.
    pub fn of_new_object(self) -> Self {
        match self.object_fault() {
            Some(ObjectFault::Archived) => Self::ArchivesUploads,
            Some(ObjectFault::Absent | ObjectFault::Short) => Self::Inconsistent,
            None => self,
        }
    }

    pub fn object_fault(&self) -> Option<ObjectFault> {
        match self {
            Self::NoObject => Some(ObjectFault::Absent),
            Self::ShortObject => Some(ObjectFault::Short),
            Self::Archived => Some(ObjectFault::Archived),
            _ => None,
        }
    }
}

impl From<Refusal> for Cause {
    fn from(refusal: Refusal) -> Self {
        match (refusal.status, refusal.code.as_deref()) {
            // Any other 404 comes from a wrong bucket or from a server that is no object store.
            (404, Some("NoSuchKey")) => Self::NoObject,
            (404, Some("NoSuchBucket")) => Self::NoBucket,
            (416, _) => Self::ShortObject,
            (403, Some("InvalidObjectState")) => Self::Archived,
            (403, Some("RequestTimeTooSkewed" | "RetentionPolicyNotMet" | "ObjectUnderActiveHold")) => {
                Self::Rejected(refusal)
            }
            (401 | 403, _) | (400, Some("ExpiredToken" | "InvalidToken")) => Self::Denied(refusal),
            (300..400, _) | (400, Some("AuthorizationHeaderMalformed")) => Self::WrongRegion(refusal),
            (501, _) | (400, Some("NotImplemented")) => Self::Unsupported(refusal),
            // S3 sends this if an upload stalls.
            (400, Some("RequestTimeout")) => Self::ServerError(refusal),
            (409, Some("ConditionalRequestConflict" | "OperationAborted")) => Self::Conflict(refusal),
            (429 | 503, _) => Self::Throttled(refusal),
            (408 | 500.., _) => Self::ServerError(refusal),
            _ => Self::Rejected(refusal),
        }
    }
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        Self::Io(root_cause(&error))
    }
}

impl From<object_store::Error> for Cause {
    fn from(error: object_store::Error) -> Self {
        if let Some(cause) = find::<Self>(&error) {
            return cause.clone();
        }
        // The transport turns every HTTP status into a `Cause`, so this comes from a directory or memory.
        if matches!(error, object_store::Error::NotFound { .. }) {
            return Self::NoObject;
        }
        if let Some(error) = find::<HttpError>(&error) {
            return Self::Unreachable(root_cause(error));
        }
        find::<io::Error>(&error).map_or(Self::Unexpected, |error| Self::Io(root_cause(error)))
    }
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    chain(error).find_map(|error| error.downcast_ref())
}

/// The innermost message, such as "Connection refused". The outer ones quote URLs.
pub(crate) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let text = chain(error).last().unwrap_or(error).to_string();
    text.chars().filter(|c| !c.is_control()).take(DETAIL_CHARS_MAX).collect()
}

/// The details of a bucket that its error messages include.
pub(crate) struct ErrorContext {
    /// Such as `bucket "s3://archive/hay"`.
    pub label: String,
    /// What to check if the credentials are refused. `None` if the bucket is local.
    pub credentials: Option<&'static str>,
}

impl ErrorContext {
    pub fn error(&self, cause: &Cause, object: &Path) -> BucketError {
        let (label, step) = (&self.label, self.next_step(cause));
        let message = match cause {
            _ if cause.object_fault().is_some() => format!("{label} {cause}: {object}; {step}"),
            Cause::Denied(_) => format!(
                "{label} {cause}; check {}, and the permission to get, put, list and delete",
                self.credentials.unwrap_or("cold.credentials")
            ),
            _ => format!("{label} {cause}; {step}"),
        };
        BucketError { message: message.into(), fault: cause.object_fault(), outlook: cause.outlook() }
    }

    fn next_step(&self, cause: &Cause) -> &'static str {
        match cause {
            Cause::NoObject | Cause::ShortObject => "restore the object",
            Cause::Archived => "move it to a storage class that needs no restore",
            Cause::ArchivesUploads => "set cold.storage_class to a class that needs no restore request",
            Cause::Unsupported(_) => {
                "remove cold.storage_class if it is set, or choose another provider. The off-site copy also needs \
                 conditional writes (docs/operations/tiers.md)"
            }
            Cause::RefusesConditions(_) | Cause::IgnoresConditions => {
                "they keep two stores from overwriting each other's recovery points, so choose a provider that \
                 has them (docs/operations/tiers.md)"
            }
            Cause::ReadOnly => {
                "remove --buckets-read-only (HAY_BUCKETS_READ_ONLY), unless this is a drill or a clone"
            }
            Cause::NoBucket => "create it, or correct cold.url",
            Cause::WrongRegion(_) => "check cold.region and cold.endpoint",
            Cause::Throttled(_) | Cause::ServerError(_) => {
                "retry later, and check the service's status and request limits"
            }
            Cause::Rejected(refusal) => match refusal.code.as_deref() {
                Some("RequestTimeTooSkewed") => "correct this machine's clock",
                Some("RetentionPolicyNotMet" | "ObjectUnderActiveHold") => {
                    "remove the bucket's retention policy and holds, which forbid deletes"
                }
                Some("InvalidStorageClass") => "set cold.storage_class to a class that the provider has",
                Some("BadDigest" | "CrcMismatch" | "XAmzContentChecksumMismatch") => {
                    "the upload was corrupted in transit; check the network and any proxy"
                }
                // An object store has understood the request, so the address is right.
                Some(code) if refusal.status == 400 && code != "InvalidBucketName" => {
                    "check what the bucket's object lock, encryption and policy settings require of requests"
                }
                _ => "check cold.url and cold.endpoint",
            },
            Cause::Denied(_) | Cause::NoCredentials(_) => {
                "check the machine's role or service account, or set cold.credentials to env"
            }
            Cause::Busy | Cause::Conflict(_) => "retry later",
            Cause::NoDirectory => "mount or create it, or correct cold.url",
            Cause::Unmounted(_) => "mount it, or create that subdirectory if the contents are lost",
            _ if self.credentials.is_none() => "check the file system, its permissions and its free space",
            Cause::Unreachable(_) | Cause::Timeout(_) => "check cold.endpoint, the server and the network",
            Cause::Io(_) | Cause::Inconsistent | Cause::Unexpected => {
                "check cold.endpoint and cold.credentials"
            }
        }
    }
}
