//! A file's *labels*: what S3 stores with it that decides how it is served. Native copies keep them.

use hay_common::encryption::Encryption;
use hay_common::ids::ContentHash;
use serde::{Deserialize, Serialize};

use crate::s3::{StoredHeader, Tags};

/// The most paths in one query. Their largest labels fit in one reply.
pub const LABELS_QUERY_PATHS_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Labels {
    pub headers: Vec<(StoredHeader, String)>,
    /// `None` if the caller may not read them. A write then treats tags as if it had no labels.
    pub tags: Option<Tags>,
    /// The file is a page that S3 serves without a sandbox.
    pub runs_scripts: bool,
}

/// The labels that a native write gives its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewLabels {
    /// The write is refused if the caller may not set these tags.
    Stated(Labels),
    /// Those of a copy's source, with its tags if the caller may both read and set them.
    OfSource,
}

/// A file's labels, and its protection, which no copy inherits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLabels {
    pub hash: ContentHash,
    pub labels: Labels,
    /// `None` if a policy denies reading the ACL.
    pub has_acl: Option<bool>,
    /// Whether a legal hold or a retention period is in force. `None` if a policy denies reading either.
    pub is_locked: Option<bool>,
    /// What SSE-S3 or the directory's policy requires.
    pub encryption: Encryption,
    /// Whether the policy `none` applies, as opposed to no policy.
    pub allows_plaintext: bool,
}
