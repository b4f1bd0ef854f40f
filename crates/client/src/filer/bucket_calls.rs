//! Queries for the sizes of buckets and the quotas of directories.

use hay_common::error::Failure;
use hay_metadata::buckets::{BucketSummaries, BucketsQuery, DirectoryQuota};

use super::undo_calls::wrong_reply;
use super::{Caller, FilerClient, MetadataQuery, MetadataReply};

impl FilerClient {
    /// A page of the buckets in the caller's tree.
    pub async fn buckets(&self, caller: Caller, query: BucketsQuery) -> Result<BucketSummaries, Failure> {
        match self.query(caller, &MetadataQuery::Buckets(query)).await? {
            MetadataReply::Buckets(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    /// See [`MetadataQuery::DirectoryQuota`].
    pub async fn directory_quota(
        &self,
        caller: Caller,
        path: String,
    ) -> Result<Option<DirectoryQuota>, Failure> {
        self.find_quota(caller, &MetadataQuery::DirectoryQuota(path)).await
    }

    /// See [`MetadataQuery::EnclosingQuota`].
    pub async fn enclosing_quota(
        &self,
        caller: Caller,
        path: String,
    ) -> Result<Option<DirectoryQuota>, Failure> {
        self.find_quota(caller, &MetadataQuery::EnclosingQuota(path)).await
    }

    async fn find_quota(
        &self,
        caller: Caller,
        query: &MetadataQuery,
    ) -> Result<Option<DirectoryQuota>, Failure> {
        match self.query_if_known(caller, query).await? {
            Some(MetadataReply::DirectoryQuota(quota) | MetadataReply::EnclosingQuota(quota)) => Ok(quota),
            Some(_) => Err(wrong_reply()),
            // No quota can be set while an older filer runs.
            None => Ok(None),
        }
    }
}
