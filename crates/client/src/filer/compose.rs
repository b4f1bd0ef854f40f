//! Files composed from other files: server-side copy, concatenation and patching.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, EntryId, TenantId};

use super::{Caller, Content, FilerClient, Put, PutFile, Ticket};
use crate::grpc::filer as grpc;

/// A source file of a composition, as it was when read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Original {
    /// The tenant whose tree holds the file, if not the caller's own.
    pub tree: Option<TenantId>,
    pub path: String,
    pub entry: EntryId,
    pub hash: ContentHash,
    /// Modification time, in ms since the Unix epoch.
    pub modified_ms: u64,
}

impl FilerClient {
    /// Publishes a file composed from the sources `of`. It may share the manifest of one of them.
    ///
    /// Fails with `source_changed`, without effect, if a source has changed. Other failures are as for
    /// [`FilerClient::put`].
    pub async fn compose(
        &self,
        caller: Caller,
        ticket: &Ticket,
        (put, content): (PutFile, Content),
        of: Vec<Original>,
    ) -> Result<Put, Failure> {
        grpc::put_done(self.commit(caller, ticket, grpc::compose_op(put, content, of)).await?)
    }
}
