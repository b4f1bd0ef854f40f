//! Queries about the state of resumable uploads.

use hay_common::error::Failure;
use hay_metadata::uploads::UploadQuery;
use hay_namespace::command::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::rows::Rows;
use hay_namespace::uploads::query::{ChunksPage, Upload, UploadState, chunks, find, list, list_all};

use crate::server::core::Core;
use crate::store::Effort;

/// The reply to an upload query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadReply {
    /// The reply to [`UploadQuery::One`].
    One(UploadState),
    /// The reply to [`UploadQuery::List`] and [`UploadQuery::All`]: a page, and whether there are more.
    List(Vec<Upload>, bool),
    /// The reply to [`UploadQuery::Chunks`].
    Chunks(ChunksPage),
}

impl Core {
    /// Runs an upload query on one snapshot.
    pub async fn uploads(&self, caller: Caller, query: UploadQuery) -> Result<UploadReply, Failure> {
        let effort = if matches!(query, UploadQuery::One(_)) { Effort::Small } else { Effort::Large };
        let page = |(uploads, more)| UploadReply::List(uploads, more);
        let run = move |rows: &dyn Rows| match query {
            UploadQuery::One(id) => find(rows, caller, id).map(UploadReply::One),
            UploadQuery::List { after, limit } => list(rows, caller, after, limit).map(page),
            UploadQuery::All { after, limit } => list_all(rows, caller, after, limit).map(page),
            UploadQuery::Chunks { upload, from, with_chunks } => {
                chunks(rows, caller, upload, from, with_chunks).map(UploadReply::Chunks)
            }
        };
        let reply = self.read_as(caller, Attempt::READ, effort, run).await;
        if let Ok(UploadReply::One(UploadState::Done(_))) = &reply {
            // The completion must be durable first, because the client may then delete its source data.
            self.wait_durable(caller.token).await?;
        }
        reply
    }
}
