//! Uploads that take several requests: how far they are.

use hay_common::audit::Action as Deed;
use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, UploadId};
use hay_namespace::command::Caller;
use hay_namespace::uploads::query::{ChunksPage, Found, Upload, chunks, find, list, list_all};

use super::core::Core;
use crate::store::Effort;

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    /// How one is.
    One(UploadId),
    /// Which there are.
    List {
        /// After this one.
        after: Option<UploadId>,
        /// At most so many.
        limit: usize,
    },
    /// Which there are of everybody's.
    All {
        /// After this one, which he has begun.
        after: Option<(PrincipalId, UploadId)>,
        /// At most so many.
        limit: usize,
    },
    /// What has come of one.
    Chunks {
        /// Which.
        upload: UploadId,
        /// From this chunk on.
        from: u32,
        /// Whether hashes and sizes are wanted.
        with_chunks: bool,
    },
}

/// What is answered, in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Told {
    /// To [`Asked::One`].
    One(Found),
    /// To [`Asked::List`] and [`Asked::All`], and whether there are more.
    List(Vec<Upload>, bool),
    /// To [`Asked::Chunks`].
    Chunks(ChunksPage),
}

impl Core {
    /// Answers a question in one snapshot.
    pub async fn uploads(&self, caller: Caller, asked: Asked) -> Result<Told, Failure> {
        self.group.read_barrier().await?;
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
        self.auditing.note(caller.token, (Deed::Read, ""), &told);
        if let Ok(Told::One(Found::Done(_))) = &told {
            // Whoever hears it may remove what he has sent.
            self.group.settled().await?;
        }
        told
    }
}
