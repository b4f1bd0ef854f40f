//! A file's *labels*: what S3 stores with it that decides how it is served.

use std::collections::BTreeMap;

use hay_common::encryption::Encryption;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The labels of a new file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Labels {
    /// Any of `cache-control`, `content-disposition`, `content-encoding`, `content-language`, `expires` and
    /// `x-amz-storage-class`. S3 returns them with the file.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// A policy that denies `s3:PutObjectTagging` refuses any.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Whether S3 serves an HTML or XML file without a sandbox, as it does if an S3 client stored the file.
    #[serde(default)]
    pub runs_scripts: bool,
}

/// Asks for the labels of up to 128 files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LabelsRequest {
    pub paths: Vec<String>,
}

/// The labels of the requested files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LabelsList {
    /// In request order. Null for a path that is not a file which the caller may read.
    pub files: Vec<Option<FileLabels>>,
}

/// A file's labels and its protection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct FileLabels {
    pub etag: String,
    pub headers: BTreeMap<String, String>,
    /// Null if the file has tags that a policy hides from the caller.
    pub tags: Option<BTreeMap<String, String>>,
    /// Whether the file is HTML or XML that S3 serves without a sandbox.
    pub runs_scripts: bool,
    /// Whether the file has an ACL other than `private`. Null if a policy denies reading it.
    pub has_acl: Option<bool>,
    /// Whether a legal hold or a retention period is in force. Null if a policy denies reading either.
    pub locked: Option<bool>,
    /// The encryption that SSE-S3 or the directory's policy requires.
    pub encryption: Encryption,
    /// Whether an administrator has set the policy `none`, which lets a mirror store encrypted files as plaintext.
    #[serde(default)]
    pub allows_plaintext: bool,
}
