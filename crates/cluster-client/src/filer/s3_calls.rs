//! The filer's operations for the S3 API.

use hay_common::error::Failure;
use hay_metadata::action::{Action, Outcome};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::s3::{S3Command, S3Query, S3Read, S3Reply, Written};
use hay_rpc::convert::required;
use hay_rpc::v1;
use tonic::Request;

use super::{FilerClient, Ticket};
use crate::group::follower_request;
use crate::grpc::into_reply;

impl FilerClient {
    /// Answers a read from one snapshot.
    pub async fn s3_query(&self, token: TokenHash, query: S3Query) -> Result<S3Reply, Failure> {
        self.with_retries(&query, |query| async move {
            let message = v1::QueryS3Request::new(token, query);
            let request =
                if suits_follower(&query.op) { follower_request(message) } else { Request::new(message) };
            into_reply(self.0.filer.query_s3(request).await)?.try_into()
        })
        .await
    }

    /// Commits a command that references no new copy. See [`FilerClient::commit`].
    pub async fn s3_commit(&self, token: TokenHash, command: S3Command) -> Result<Written, Failure> {
        written(self.commit(Caller::from(&token), Action::S3(Box::new(command))).await)
    }

    /// Commits a command under `ticket`. See [`FilerClient::commit_with`].
    pub async fn s3_commit_with(
        &self,
        token: TokenHash,
        ticket: &Ticket,
        command: S3Command,
    ) -> Result<Written, Failure> {
        written(self.commit_with(Caller::from(&token), ticket, Action::S3(Box::new(command))).await)
    }
}

/// The checks of writes stay on the leader, because they depend on its free space and its limit for staging.
fn suits_follower(read: &S3Read) -> bool {
    matches!(
        read,
        S3Read::AccessKey(_)
            | S3Read::ListBuckets { .. }
            | S3Read::HeadBucket
            | S3Read::BucketLocation
            | S3Read::CorsRules
            | S3Read::Object(_)
            | S3Read::Chunks(..)
            | S3Read::Listing(_)
    )
}

fn written(result: Result<Outcome, Failure>) -> Result<Written, Failure> {
    Ok(required("outcome.s3", result?.s3)?)
}
