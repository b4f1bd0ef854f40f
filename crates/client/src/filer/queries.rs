//! The filer's read-only operations.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId, PrincipalId, TenantId, UploadId};
use hay_common::model::LocatedChunk;
use hay_metadata::audit::{AuditPage, AuditQuery};
use hay_metadata::caller::{Caller, Whoami};
use hay_metadata::feed::{ChangesQuery, FeedPage};
use hay_metadata::keys::{KeyInfo, KeyQuery};
use hay_metadata::lookup::{
    ChunkRange, IncomingBytes, ListQuery, ManifestQuery, OwnedContents, OwnedQuery, Page, ResolveItem,
    Resolved,
};
use hay_metadata::namespaces::{Namespace, NamespaceSelector};
use hay_metadata::permissions::{
    CheckResult, GrantInfo, GrantSelector, Grantee, Intent, PermissionQuery, Relation, TreeLocation,
};
use hay_metadata::policies::{ClusterEncryption, EffectiveChunking, EffectiveEncryption, PolicyQuery};
use hay_metadata::principals::{PrincipalSummary, PrincipalsQuery};
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::shared_with_me::{SharedWithMePage, SharedWithMeQuery};
use hay_metadata::shares::{Share, ShareQuery};
use hay_metadata::tenants::{Tenant, TenantSelector};
use hay_metadata::uploads::{ChunksPage, Upload, UploadQuery, UploadStatus};
use hay_metadata::usage::{
    ChargingState, ContentReport, Period, SharedContent, SharedQuery, UsageQuery, UsageReport,
};
use hay_proto::convert::{from_postcard, required, to_postcard};
use hay_proto::v1;
use tonic::Request;

use super::{FilerClient, reply_if_supported};
use crate::grpc::{into_reply, single_result};

impl FilerClient {
    /// Answers `query` from one snapshot. Fails with `overloaded` if the filer is too old to know it.
    pub async fn query(&self, caller: Caller, query: &MetadataQuery) -> Result<MetadataReply, Failure> {
        let request = v1::QueryRequest { caller: Some(caller.into()), query: to_postcard(query) };
        let send = |request| async move {
            reply_if_supported(self.0.filer.query(Request::new(request)).await, "this operation")
        };
        from_postcard("query.reply", &self.with_retries(request, send).await?.reply)
    }

    /// Returns the principal that the caller's token authenticates.
    pub async fn whoami(&self, caller: Caller) -> Result<Whoami, Failure> {
        self.identify(caller, None, false).await
    }

    /// Like `whoami`, but requires an administrator. Other callers are denied, and the denial is audited as
    /// `action`.
    pub async fn administrator(&self, caller: Caller, action: &str) -> Result<Whoami, Failure> {
        self.identify(caller, Some(action.to_owned()), false).await
    }

    /// Like `administrator`, but also accepts users who manage their tenant.
    pub async fn manager(&self, caller: Caller) -> Result<Whoami, Failure> {
        self.identify(caller, Some(String::new()), true).await
    }

    async fn identify(
        &self,
        caller: Caller,
        action: Option<String>,
        allow_managers: bool,
    ) -> Result<Whoami, Failure> {
        let request = v1::WhoamiRequest { caller: Some(caller.into()), action, allow_managers };
        self.call(request, |filer, request| filer.whoami(request)).await
    }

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

    /// Returns `count` chunks of a file, starting with number `first_number`.
    pub async fn read_manifest(
        &self,
        caller: Caller,
        manifest: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        let query = ManifestQuery { manifest, first_number, count };
        let request = v1::ReadManifestRequest::new(caller, query);
        self.call(request, |filer, request| filer.read_manifest(request)).await
    }

    /// Reports which of these contents the tenant already stores intact. See [`OwnedQuery`].
    pub async fn find_owned(
        &self,
        caller: Caller,
        hashes: &[ContentHash],
        path: Option<&str>,
        incoming: Option<IncomingBytes>,
    ) -> Result<OwnedContents, Failure> {
        let query = OwnedQuery { hashes: hashes.to_vec(), path: path.map(str::to_owned), incoming };
        let request = v1::FindOwnRequest::new(caller, query);
        let reply: OwnedContents = self.call(request, |filer, request| filer.find_own(request)).await?;
        if reply.owned.len() != hashes.len() {
            let text = format!("find_own returned {} results for {} hashes", reply.owned.len(), hashes.len());
            return Err(Failure::new(ErrorCode::Internal, text));
        }
        Ok(reply)
    }

    /// Lists one page of a directory.
    pub async fn list(&self, caller: Caller, query: ListQuery) -> Result<Page, Failure> {
        let request = v1::ListRequest::new(caller, query);
        self.call(request, |filer, request| filer.list(request)).await
    }

    /// Reads a page of a tree's change feed. If there are no changes yet, waits for up to `wait`.
    pub async fn changes(
        &self,
        caller: Caller,
        query: ChangesQuery,
        wait: Duration,
    ) -> Result<FeedPage, Failure> {
        let request = v1::ChangesRequest::new(caller, query, wait);
        self.call(request, |filer, request| filer.changes(request)).await
    }

    /// Reads a page of the audit log.
    pub async fn audit(&self, caller: Caller, query: AuditQuery) -> Result<AuditPage, Failure> {
        let request = v1::AuditRequest::new(caller, query);
        self.call(request, |filer, request| filer.audit(request)).await
    }

    /// Returns the selected tenants and whether more pages follow.
    pub async fn tenants(
        &self,
        caller: Caller,
        selector: TenantSelector,
    ) -> Result<(Vec<Tenant>, bool), Failure> {
        let request = v1::ListTenantsRequest::new(caller, selector);
        self.call(request, |filer, request| filer.list_tenants(request)).await
    }

    /// Returns a page of a tenant's keys and whether more pages follow.
    pub async fn tenant_keys(
        &self,
        caller: Caller,
        query: KeyQuery,
    ) -> Result<(Vec<KeyInfo>, bool), Failure> {
        let request = v1::ListKeysRequest::new(caller, query);
        self.call(request, |filer, request| filer.list_keys(request)).await
    }

    /// Returns a page of a tenant's users or groups, and the next page's cursor.
    pub async fn principals(
        &self,
        caller: Caller,
        query: PrincipalsQuery,
    ) -> Result<(Vec<PrincipalSummary>, Option<Vec<u8>>), Failure> {
        let request = v1::ListPrincipalsRequest::new(caller, query);
        self.call(request, |filer, request| filer.list_people(request)).await
    }

    /// Returns a page of the shares of the caller's tenant and whether more pages follow.
    pub async fn shares(&self, caller: Caller, query: ShareQuery) -> Result<(Vec<Share>, bool), Failure> {
        let request = v1::ListSharesRequest::new(caller, query);
        self.call(request, |filer, request| filer.list_shares(request)).await
    }

    /// Returns the id of `tenant` if the caller may view `path` in its tree. Otherwise fails with
    /// `not_found`, whether or not the tenant and path exist.
    pub async fn open_tree(
        &self,
        caller: Caller,
        tenant: &str,
        path: &str,
        intent: Intent,
    ) -> Result<TenantId, Failure> {
        let query = PermissionQuery::OpenTree { tenant: tenant.to_owned(), path: path.to_owned(), intent };
        let location: TreeLocation = self.query_permissions(caller, query).await?;
        Ok(required("permissions.tree", location.tree)?)
    }

    /// Resolves a path that contains a link to the tree and path where a write should go. Returns `not_found`
    /// if the caller may not see the target.
    pub async fn follow_link(&self, caller: Caller, path: &str) -> Result<(TenantId, String), Failure> {
        let query = PermissionQuery::FollowLink(path.to_owned());
        let location: TreeLocation = self.query_permissions(caller, query).await?;
        Ok((required("permissions.tree", location.tree)?, location.path))
    }

    /// If `path` contains a mount, returns the shared namespace's id and the path within it.
    pub async fn mounted(
        &self,
        caller: Caller,
        path: &str,
        intent: Intent,
    ) -> Result<Option<(TenantId, String)>, Failure> {
        match self.query_permissions(caller, PermissionQuery::FollowMount(path.to_owned(), intent)).await {
            Ok(TreeLocation { tree, path }) => Ok(tree.map(|tree| (tree, path))),
            // An older filer rejects this query, and has no namespaces anyway.
            Err(failure) if failure.code == ErrorCode::InvalidArgument => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Checks whether the caller, or `other` if given, has `relation` on `path`.
    pub async fn check_permission(
        &self,
        caller: Caller,
        path: &str,
        relation: Relation,
        other: Option<Grantee>,
    ) -> Result<bool, Failure> {
        let query = PermissionQuery::Check { path: path.to_owned(), relation, other };
        let result: CheckResult = self.query_permissions(caller, query).await?;
        Ok(result.allowed)
    }

    /// Returns a page of grants and the next page's cursor.
    pub async fn grants(
        &self,
        caller: Caller,
        selector: GrantSelector,
    ) -> Result<(Vec<GrantInfo>, Option<Vec<u8>>), Failure> {
        self.query_permissions(caller, PermissionQuery::Grants(selector)).await
    }

    /// Returns the selected shared namespaces and whether more pages follow.
    pub async fn namespaces(
        &self,
        caller: Caller,
        selector: NamespaceSelector,
    ) -> Result<(Vec<Namespace>, bool), Failure> {
        self.query_permissions(caller, PermissionQuery::Namespaces(selector)).await
    }

    /// Returns a page of what is shared with the caller.
    pub async fn shared_with_me(
        &self,
        caller: Caller,
        query: SharedWithMeQuery,
    ) -> Result<SharedWithMePage, Failure> {
        let is_first_page = query.after.is_none();
        match self.query_permissions(caller, PermissionQuery::SharedWithMe(query)).await {
            // Only an older filer, which does not know this query, rejects a request without a cursor.
            Err(failure) if is_first_page && failure.code == ErrorCode::InvalidArgument => Err(Failure::new(
                ErrorCode::Overloaded,
                "the filer is too old to list shared items; retry after upgrading all servers",
            )),
            result => result,
        }
    }

    async fn query_permissions<T>(&self, caller: Caller, query: PermissionQuery) -> Result<T, Failure>
    where
        T: TryFrom<v1::PermissionsReply, Error: Into<Failure>>,
    {
        let request = v1::PermissionsRequest::new(caller, query);
        self.call(request, |filer, request| filer.permissions(request)).await
    }

    /// Returns one of the caller's uploads.
    pub async fn upload(&self, caller: Caller, id: UploadId) -> Result<UploadStatus, Failure> {
        let request = v1::UploadsRequest::new(caller, UploadQuery::One(id));
        self.call(request, |filer, request| filer.uploads(request)).await
    }

    /// Returns up to `limit` of the caller's uploads after the id `after`, and whether more follow.
    pub async fn uploads(
        &self,
        caller: Caller,
        after: Option<UploadId>,
        limit: usize,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        let query = UploadQuery::List { after, limit };
        let request = v1::UploadsRequest::new(caller, query);
        self.call(request, |filer, request| filer.uploads(request)).await
    }

    /// Like [`FilerClient::uploads`], but lists the uploads of all principals in the tree. For its managers.
    /// `after` holds the principal and id of the previous page's last upload.
    pub async fn all_uploads(
        &self,
        caller: Caller,
        after: Option<(PrincipalId, UploadId)>,
        limit: usize,
    ) -> Result<(Vec<Upload>, bool), Failure> {
        let query = UploadQuery::All { after, limit };
        let request = v1::UploadsRequest::new(caller, query);
        self.call(request, |filer, request| filer.uploads(request)).await
    }

    /// Lists the chunks that an upload has received, starting with number `from`.
    pub async fn upload_chunks(
        &self,
        caller: Caller,
        upload: UploadId,
        from: u32,
        with_chunks: bool,
    ) -> Result<ChunksPage, Failure> {
        let query = UploadQuery::Chunks { upload, from, with_chunks };
        let request = v1::UploadsRequest::new(caller, query);
        self.call(request, |filer, request| filer.uploads(request)).await
    }

    /// Returns the encryption policy for `path`.
    pub async fn encryption(&self, caller: Caller, path: String) -> Result<EffectiveEncryption, Failure> {
        let request = v1::EncryptionRequest::new(caller, PolicyQuery::Encryption(path));
        self.call(request, |filer, request| filer.encryption(request)).await
    }

    /// Returns the chunking policy for `path`.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<EffectiveChunking, Failure> {
        let request = v1::EncryptionRequest::new(caller, PolicyQuery::Chunking(path));
        self.call(request, |filer, request| filer.encryption(request)).await
    }

    /// Returns the cluster's encryption status. For administrators.
    pub async fn cluster_encryption(&self, caller: Caller) -> Result<ClusterEncryption, Failure> {
        let request = v1::EncryptionRequest::new(caller, PolicyQuery::Cluster);
        self.call(request, |filer, request| filer.encryption(request)).await
    }

    /// Returns a tenant's usage over a period. Only administrators may query another tenant.
    pub async fn usage_report(&self, caller: Caller, period: Period) -> Result<UsageReport, Failure> {
        let request = v1::UsageRequest::new(caller, UsageQuery::Report(period));
        self.call(request, |filer, request| filer.usage(request)).await
    }

    /// Returns the charging state. For administrators.
    pub async fn charging(&self, caller: Caller) -> Result<ChargingState, Failure> {
        let request = v1::UsageRequest::new(caller, UsageQuery::Charging);
        self.call(request, |filer, request| filer.usage(request)).await
    }

    /// Returns the tenants that reference a content. For administrators.
    pub async fn content(&self, caller: Caller, hash: ContentHash) -> Result<ContentReport, Failure> {
        let request = v1::UsageRequest::new(caller, UsageQuery::Content(hash));
        self.call(request, |filer, request| filer.usage(request)).await
    }

    /// Returns a page of the contents that the caller's tenant has in common with others through imports, and
    /// the next page's cursor.
    pub async fn shared_contents(
        &self,
        caller: Caller,
        query: SharedQuery,
    ) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
        let request = v1::UsageRequest::new(caller, UsageQuery::Shared(query));
        self.call(request, |filer, request| filer.usage(request)).await
    }
}
