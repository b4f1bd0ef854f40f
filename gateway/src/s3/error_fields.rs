//! Adds the elements of an error document that repeat a part of the request.

use hay_cluster_client::filer::s3::{ConditionKey, ErrorFields, S3Code, is_bucket_name};
use hay_cluster_client::filer::undo::split_bucket;
use hay_common::error::Failure;
use hay_s3::address::invalid_bucket_name;

use super::request::S3Request;

/// The preconditions that can fail a read, in the order of their evaluation.
const READ_CONDITIONS: [&str; 2] = ["If-Match", "If-Unmodified-Since"];
const WRITE_CONDITIONS: [&str; 6] = [
    "If-Match",
    "If-None-Match",
    "x-amz-copy-source-If-Match",
    "x-amz-copy-source-If-None-Match",
    "x-amz-copy-source-If-Modified-Since",
    "x-amz-copy-source-If-Unmodified-Since",
];

impl S3Request {
    /// Adds the elements that AWS sends with the failure's code. A failure that has some is left as it is,
    /// because they may describe the source of a copy.
    pub(crate) fn describe(&self, failure: Failure) -> Failure {
        if failure.fields().next().is_some() {
            return failure;
        }
        // The filer reports any name that it cannot open as missing.
        if S3Code::of(&failure).0 == S3Code::NoSuchBucket && !is_bucket_name(split_bucket(&self.bucket).0) {
            return self.describe(invalid_bucket_name(&self.bucket));
        }
        let (bucket, key) = (Some(self.bucket.as_str()), Some(self.key.as_str()));
        let resource = if self.key.is_empty() { "BUCKET" } else { "OBJECT" };
        let fields = match S3Code::of(&failure).0 {
            S3Code::BucketAlreadyExists
            | S3Code::BucketAlreadyOwnedByYou
            | S3Code::BucketNotEmpty
            | S3Code::InvalidBucketName
            | S3Code::NoSuchBucket
            | S3Code::NoSuchBucketPolicy
            | S3Code::NoSuchCORSConfiguration
            | S3Code::NoSuchLifecycleConfiguration
            | S3Code::NoSuchPublicAccessBlockConfiguration
            | S3Code::NoSuchTagSet
            | S3Code::ObjectLockConfigurationNotFoundError
            | S3Code::OwnershipControlsNotFoundError
            | S3Code::ServerSideEncryptionConfigurationNotFoundError => vec![("BucketName", bucket)],
            S3Code::NoSuchKey => vec![("Key", key)],
            S3Code::NoSuchVersion => {
                let version = self.context.values.iter().find(|(name, _)| *name == ConditionKey::VersionId);
                vec![("Key", key), ("VersionId", version.map(|(_, id)| id.as_str()))]
            }
            S3Code::NoSuchUpload | S3Code::InvalidPart | S3Code::InvalidPartOrder => {
                vec![("UploadId", self.params.get("uploadId"))]
            }
            S3Code::PreconditionFailed => vec![("Condition", self.failed_condition())],
            S3Code::MethodNotAllowed => {
                vec![("Method", Some(self.method.as_str())), ("ResourceType", Some(resource))]
            }
            _ => return failure,
        };
        fields.into_iter().fold(with_standard_message(failure), |failure, (name, value)| match value {
            Some(value) => failure.with(name, value),
            None => failure,
        })
    }

    /// Returns `None` for a write with several preconditions, since the filer does not report which one failed.
    fn failed_condition(&self) -> Option<&'static str> {
        let is_sent = |name: &&str| self.headers.contains_key(*name);
        if self.method.is_safe() {
            return READ_CONDITIONS.into_iter().find(is_sent);
        }
        let mut sent = WRITE_CONDITIONS.into_iter().filter(is_sent);
        sent.next().filter(|_| sent.next().is_none())
    }
}

/// Programs compare these messages with AWS's text. The original message moves to the element `Detail`.
fn with_standard_message(failure: Failure) -> Failure {
    let (code, detail) = S3Code::of(&failure);
    let message = match code {
        S3Code::NoSuchBucket => "The specified bucket does not exist",
        S3Code::NoSuchKey => "The specified key does not exist.",
        S3Code::PreconditionFailed => "At least one of the pre-conditions you specified did not hold",
        _ => return failure,
    };
    code.failure(message).with("Detail", detail)
}
