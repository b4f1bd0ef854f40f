//! Lookups of files and contents.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::lookup::{ChunkRange, IncomingBytes, OwnedContents, OwnedQuery, ResolveItem, Resolved};
use hay_rpc::v1;

use super::{FilerClient, is_unanswered};
use crate::group::follower_request;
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
            let reply = into_reply(self.0.filer.resolve_batch(follower_request(request)).await)?;
            single_result(reply.items, "resolve_batch")?.try_into()
        })
        .await
    }

    /// Like `resolve`, for several paths in one call and one snapshot. Each path succeeds or fails by itself. The
    /// replies must fit in one message.
    pub async fn resolve_all(
        &self,
        caller: Caller,
        paths: &[String],
        chunks: ChunkRange,
    ) -> Result<Vec<Result<Resolved, Failure>>, Failure> {
        self.with_retries((), |()| async move {
            let item =
                |path: &String| ResolveItem { caller, path: path.clone(), chunks, tenant: None }.into();
            let request = v1::ResolveBatchRequest { items: paths.iter().map(item).collect() };
            let items = into_reply(self.0.filer.resolve_batch(follower_request(request)).await)?.items;
            if items.len() != paths.len() {
                let text =
                    format!("resolve_batch returned {} results for {} items", items.len(), paths.len());
                return Err(Failure::new(ErrorCode::Internal, text));
            }
            let mut results = Vec::with_capacity(items.len());
            for item in items {
                match <(Resolved, Option<TenantId>)>::try_from(item) {
                    Err(failure) if is_unanswered(&failure) => return Err(failure),
                    result => results.push(result.map(|(resolved, _)| resolved)),
                }
            }
            Ok(results)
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
