//! Lookups of files and contents.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::lookup::{ChunkRange, IncomingBytes, OwnedContents, OwnedQuery, ResolveItem, Resolved};
use hay_rpc::v1;
use tonic::Request;

use super::FilerClient;
use crate::grpc::{into_reply, single_result};

impl FilerClient {
    /// Returns the entry at `path` and the locations of the selected chunks, from one snapshot.
    pub async fn resolve(
        &self,
        caller: Caller,
        path: String,
        chunks: ChunkRange,
    ) -> Result<Resolved, Failure> {
        let item = ResolveItem { caller, path, chunks, tenant: None };
        self.resolve_item(item).await.map(|(resolved, _)| resolved)
    }

    /// Like `resolve`, but may name another tenant's tree. Also returns that tenant's id if it is not the
    /// caller's own.
    pub async fn resolve_item(&self, item: ResolveItem) -> Result<(Resolved, Option<TenantId>), Failure> {
        // The item's own failure may also call for a retry. Each attempt builds its own message, because
        // cloning one allocates for every field.
        self.with_retries(&item, |item| async move {
            let request = v1::ResolveBatchRequest { items: vec![item.clone().into()] };
            let reply = into_reply(self.0.filer.resolve_batch(Request::new(request)).await)?;
            single_result(reply.items, "resolve_batch")?.try_into()
        })
        .await
    }

    /// Reports which of these contents the tenant already stores intact. See [`OwnedQuery`].
    pub async fn find_owned(
        &self,
        caller: Caller,
        hashes: &[ContentHash],
        path: Option<&str>,
        incoming: Option<IncomingBytes>,
    ) -> Result<OwnedContents, Failure> {
        let path = path.filter(|path| !path.is_empty()).map(str::to_owned);
        let reply = self.call(caller, OwnedQuery { hashes: hashes.to_vec(), path, incoming }).await?;
        if reply.owned.len() != hashes.len() {
            let text =
                format!("the filer returned {} results for {} hashes", reply.owned.len(), hashes.len());
            return Err(Failure::new(ErrorCode::Internal, text));
        }
        Ok(reply)
    }
}
