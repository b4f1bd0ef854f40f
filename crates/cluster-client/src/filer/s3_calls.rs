//! The filer's operations for the S3 API.

use hay_common::error::Failure;
use hay_metadata::action::{Action, Outcome};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::s3::{S3Command, S3Query, S3Reply, Written};
use hay_rpc::convert::required;
use hay_rpc::v1;
use tonic::Request;

use super::{FilerClient, Ticket};
use crate::grpc::into_reply;

impl FilerClient {
    /// Answers a read from one snapshot.
    pub async fn s3_query(&self, token: TokenHash, query: S3Query) -> Result<S3Reply, Failure> {
        self.with_retries(&query, |query| async move {
            let request = Request::new(v1::QueryS3Request::new(token, query));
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

fn written(result: Result<Outcome, Failure>) -> Result<Written, Failure> {
    Ok(required("outcome.s3", result?.s3)?)
}
