//! The action names that a policy may use.

use hay_common::error::Failure;
use hay_metadata::s3::{Pattern, S3Action};

use super::malformed;

/// S3 actions that no request here needs. Policies written for AWS list them, and they have no effect.
const UNUSED_ACTIONS: &str = "\
    CreateBucketMetadataTableConfiguration DeleteBucketMetadataTableConfiguration DeleteBucketWebsite \
    GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketLogging GetBucketMetadataTableConfiguration \
    GetBucketRequestPayment GetBucketWebsite GetIntelligentTieringConfiguration \
    GetInventoryConfiguration GetMetricsConfiguration GetObjectTorrent GetObjectVersionForReplication \
    GetObjectVersionTorrent GetReplicationConfiguration InitiateReplication ListAllMyBuckets \
    ListTagsForResource ObjectOwnerOverrideToBucketOwner PauseReplication PutAccelerateConfiguration \
    PutAnalyticsConfiguration PutBucketLogging PutBucketRequestPayment PutBucketWebsite \
    PutIntelligentTieringConfiguration PutInventoryConfiguration PutMetricsConfiguration \
    PutReplicationConfiguration ReplicateDelete ReplicateObject ReplicateTags RestoreObject TagResource \
    UntagResource";

/// MinIO's own actions, which have no effect either.
const MINIO_ACTIONS: &str = "\
    ForceDeleteBucket HeadBucket ListenBucketNotification ListenNotification PutObjectFanOut \
    ResetBucketReplicationState";

/// Parses an action, which must match at least one that S3 has.
pub(super) fn parse(text: &str) -> Result<Pattern, Failure> {
    let lower = text.to_ascii_lowercase();
    let name = if lower == "*" { Some("*") } else { lower.strip_prefix("s3:") };
    let is_known = |pattern: &Pattern| {
        let unused = UNUSED_ACTIONS.split(' ').chain(MINIO_ACTIONS.split(' '));
        let mut names = S3Action::ALL.iter().map(|action| action.name()).chain(unused);
        names.any(|name| pattern.matches(&name.to_ascii_lowercase()))
    };
    let pattern = name.map(|name| Pattern(name.to_owned())).filter(is_known);
    pattern.ok_or_else(|| malformed(format!("action {text:?} is not an S3 action; check its spelling")))
}
