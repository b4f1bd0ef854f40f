//! Queries about the state of resumable uploads.

use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, UploadId};
use hay_namespace::audit::Attempt;
use hay_namespace::command::Caller;
use hay_namespace::uploads::query::{ChunksPage, Upload, UploadState, chunks, find, list, list_all};

use super::core::Core;
use crate::store::Effort;

/// An upload query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    /// Returns the state of one upload.
    One(UploadId),
    /// Lists the caller's uploads.
    List {
        /// The last upload of the previous page.
        after: Option<UploadId>,
        /// Maximum page size.
        limit: usize,
    },
    /// Lists the uploads of all principals in the tree.
    All {
        /// The last upload of the previous page, with the principal that started it.
        after: Option<(PrincipalId, UploadId)>,
        /// Maximum page size.
        limit: usize,
    },
    /// Lists the chunks that an upload has received.
    Chunks {
        upload: UploadId,
        /// The first chunk number.
        from: u32,
        /// Whether to include the chunks' hashes and sizes.
        with_chunks: bool,
    },
}

/// The reply to an upload query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// The reply to [`Asked::One`].
    One(UploadState),
    /// The reply to [`Asked::List`] and [`Asked::All`]: a page, and whether there are more.
    List(Vec<Upload>, bool),
    /// The reply to [`Asked::Chunks`].
    Chunks(ChunksPage),
}

impl Core {
    /// Runs an upload query on one snapshot.
    pub async fn uploads(&self, caller: Caller, asked: Asked) -> Result<Told, Failure> {
        self.backend.read_barrier().await?;
        let effort = if matches!(asked, Asked::One(_)) { Effort::Small } else { Effort::Large };
        let told = self
            .reader
            .query(effort, move |rows| match asked {
                Asked::One(id) => find(rows, caller, id).map(Told::One),
                Asked::List { after, limit } => {
                    list(rows, caller, after, limit).map(|(uploads, more)| Told::List(uploads, more))
                }
                Asked::All { after, limit } => {
                    list_all(rows, caller, after, limit).map(|(uploads, more)| Told::List(uploads, more))
                }
                Asked::Chunks { upload, from, with_chunks } => {
                    chunks(rows, caller, (upload, from), with_chunks).map(Told::Chunks)
                }
            })
            .await;
        self.audit_state.count_denial_in(caller, (Attempt::READ, ""), &told);
        if let Ok(Told::One(UploadState::Done(_))) = &told {
            // The completion must be durable first, because the client may then delete its source data.
            self.backend.wait_durable().await?;
        }
        told
    }
}
