//! Files that are made of others.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, EntryId, TenantId};

use super::{Caller, Content, FilerClient, Put, PutFile, Ticket};
use crate::grpc::filer as grpc;

/// A file of which another is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Original {
    /// In whose tree, where that is not the one of the caller's own tenant.
    pub tree: Option<TenantId>,
    /// Where it stands.
    pub path: String,
    /// What stood there when it was looked at.
    pub entry: EntryId,
    /// What that held.
    pub hash: ContentHash,
    /// When it was stored, in ms since 1970.
    pub modified_ms: u64,
}

impl FilerClient {
    /// Makes a file appear that was made of others. Its content may be the very list of chunks that one of them has. After `source_changed` one of them is
    /// not what it was, and nothing was done. Other failures as for [`FilerClient::put`].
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
