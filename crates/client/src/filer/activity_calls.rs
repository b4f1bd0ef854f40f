//! The filer calls that tell who does what, and who did.

use hay_common::error::Failure;

use super::activity::{ActivityRow, ClusterActivity, Sender};
use super::s3::ANONYMOUS;
use super::undo_calls::wrong_reply;
use super::{
    Caller, CallerTenant, DirectoryPolicy, FilerClient, HistoryPage, HistoryQuery, MetadataQuery,
    MetadataReply,
};

impl FilerClient {
    /// See [`MetadataQuery::NamedCaller`].
    pub async fn named_caller(
        &self,
        caller: Caller,
        bucket: Option<String>,
    ) -> Result<Option<(CallerTenant, Sender)>, Failure> {
        match self.query(caller, &MetadataQuery::NamedCaller { bucket }).await? {
            MetadataReply::NamedCaller(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn report_activity(&self, gateway: u64, rows: Vec<ActivityRow>) -> Result<(), Failure> {
        self.query(Caller::from(&ANONYMOUS), &MetadataQuery::ReportActivity { gateway, rows }).await.map(drop)
    }

    pub async fn activity(&self, caller: Caller) -> Result<ClusterActivity, Failure> {
        match self.query(caller, &MetadataQuery::Activity).await? {
            MetadataReply::Activity(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn history(&self, caller: Caller, query: HistoryQuery) -> Result<HistoryPage, Failure> {
        match self.query(caller, &MetadataQuery::History(query)).await? {
            MetadataReply::History(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn audited_directories(&self, caller: Caller) -> Result<Vec<DirectoryPolicy<()>>, Failure> {
        match self.query(caller, &MetadataQuery::AuditedDirectories).await? {
            MetadataReply::AuditedDirectories(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }
}
