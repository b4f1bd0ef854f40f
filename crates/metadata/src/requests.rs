//! The requests that have only a few fields. The others are in the module of their feature, and [`crate::call`] lists
//! all of them with their replies. A request without fields has braces, so that it can gain one.

use std::ops::Range;
use std::time::Duration;

use hay_common::ids::{BackupId, ContentHash, PrincipalId, TenantId, UploadId};
use serde::{Deserialize, Serialize};

use crate::activity::ActivityRow;
use crate::backups::BackupsChange;
use crate::caller::TokenHash;
use crate::feed::ChangesQuery;
use crate::keys::KeyUse;
use crate::offsite::PlacedContent;
use crate::permissions::{Grantee, Intent, Relation};
use crate::policies::{KeyMaintenance, KeysQuery};
use crate::presigned::PublicLinkQuery;
use crate::principals::TokenSignIn;
use crate::tenants::InitialItem;
use crate::uploads::OtherUploadId;

/// Returns the principal that the caller's token authenticates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Identify {
    /// An action that needs an administrator. Other callers are denied, and the denial is audited.
    pub action: Option<String>,
    /// Whether the managers of a tenant may take that action too.
    pub allow_managers: bool,
    /// Whether provisioners may take that action too.
    pub allow_provisioners: bool,
}

/// Fails if the caller's token is unknown, or is an administrator's or a provisioner's. The denial is audited.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RefusePrivileged {}

/// Reads a page of a tree's change feed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NextChanges {
    pub query: ChangesQuery,
    /// How long to wait if there are no changes yet.
    pub wait: Duration,
}

/// Resolves a tenant's name to its id, if the caller may see `path` in its tree. Otherwise fails with `not_found`,
/// whether or not the tenant and the path exist.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OpenTree {
    pub tenant: String,
    pub path: String,
    pub intent: Intent,
}

/// Checks whether a subject has a relation to the entry at a path.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckPermission {
    pub path: String,
    pub relation: Relation,
    /// The subject to check, if it is not the caller.
    pub other: Option<Grantee>,
}

/// Resolves a path that passes through a link to the tree and the path where a write should go.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FollowLink {
    pub path: String,
}

/// If the path passes through a mount, returns the shared namespace and the path within it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FollowMount {
    pub path: String,
    pub intent: Intent,
}

/// Returns the state of one of the caller's uploads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindUpload {
    pub id: UploadId,
}

/// Lists the caller's uploads.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OwnUploads {
    /// The last upload of the previous page.
    pub after: Option<UploadId>,
    pub limit: usize,
}

/// Lists the uploads of all principals in the tree. Needs a manager of the tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AllUploads {
    /// The last upload of the previous page, with the principal that started it.
    pub after: Option<(PrincipalId, UploadId)>,
    pub limit: usize,
}

/// Lists the tree's uploads that are not resumable ones. Needs a manager of the tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OtherUploads {
    pub after: Option<OtherUploadId>,
    pub limit: usize,
}

/// Lists the runs of chunks that an upload has received.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UploadChunks {
    pub upload: UploadId,
    /// The number of the first chunk.
    pub from: u32,
    /// Whether to return each chunk's hash and size too.
    pub with_chunks: bool,
}

/// The encryption policy for a path.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionAt {
    pub path: String,
}

/// The chunking policy for a path.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChunkingAt {
    pub path: String,
}

/// The encrypted trees and the master keys of the cluster. Needs an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EncryptionStatus {}

/// Stores the encryption keys that a gateway has created or rewrapped, and returns the page that `query` selects.
/// The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MaintainKeys {
    pub changes: KeyMaintenance,
    pub query: KeysQuery,
}

/// Needs an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChargingStatus {}

/// The tenants that reference a content. Needs an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ContentUsage {
    pub hash: ContentHash,
}

/// Applies `change`, if any, at most once, and returns the retained backups. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Backups {
    /// Whom the audit log names. The gateway has authorised this token.
    pub actor: Option<TokenHash>,
    pub change: Option<BackupsChange>,
}

/// Reads as much of a backup's export as fits in one reply. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadBackup {
    pub id: BackupId,
    pub offset: u64,
}

/// Creates a tenant if needed, with the token as its administrator. The reply tells whether the token now belongs to
/// an administrator. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Bootstrap {
    pub tenant: String,
    pub token: TokenHash,
    /// Whether to add the token to a tenant that exists.
    pub renew: bool,
}

/// The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetOffsiteStatus {}

/// A range of a restored copy. As with a read from a volume, the lookup has authorised it, and the caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReadOffsite {
    pub content: PlacedContent,
    pub range: Range<u32>,
}

/// Finds the user of an external identity. The gateway vouches for the identity, and the caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SignInUser {
    pub sign_in: TokenSignIn,
    /// Whether to create the user if it is missing.
    pub may_create: bool,
}

/// Fails if the caller comes from an external identity whose user has not signed in for this long.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckSignIn {
    pub idle_ms_max: u64,
}

/// Whether the item has ever been created. The caller is ignored, because its token may have been revoked since.
/// The reply is `None` until the first tenant exists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WasCreated {
    pub item: InitialItem,
}

/// Lists the targets of events.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WebhookTargets {}

/// The event rules of the caller's tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EventRules {
    /// Asks for the administrators' rules for all trees instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_tenants: bool,
}

/// Which filer should serve the caller's requests. Access is not checked, so the reply must not leave the gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindRoute {
    /// Empty except for S3.
    pub bucket: String,
}

/// How a gateway chooses the filer for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// The filers form a Raft group, whose leader serves all requests.
    Leader,
    /// The filers share a database, and the request addresses this tenant's tree.
    Tenant(TenantId),
    /// The filers share a database, and the token is unknown.
    Any,
}

/// The hard limit on the bytes of the caller's tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TreeQuota {}

/// Returns the terms of the caller's public link, or fails with `unauthenticated` if the link has ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckPublicLink {
    pub id: u64,
    pub expires_ms: u64,
}

/// A page of public links, with the terms and the binding of each.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListPublicLinks {
    pub query: PublicLinkQuery,
    /// With this limit, the links' states take [`CheckSignIn`] into account.
    pub idle_ms_max: Option<u64>,
}

/// What the link policy allows the caller at a path.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkAllowanceAt {
    pub path: String,
}

/// The states of these tenants, in order. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TenantStates {
    pub tenants: Vec<TenantId>,
}

/// The caller's tenant, or `None` if its token is refused. No denial is audited, because the request that the gateway
/// is admitting will be.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TenantOfCaller {}

/// The stored weights of all tenants. Requires an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredWeights {}

/// The caller's tenant, names and key, or `None` if its token is refused. No denial is audited.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DescribeCaller {
    /// Describes an unsigned request for this bucket instead. Access is not checked, so the reply must not
    /// leave the gateway.
    pub bucket: Option<String>,
}

/// Replaces a gateway's previous report. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportActivity {
    pub gateway: u64,
    pub rows: Vec<ActivityRow>,
}

/// The sum of the gateways' reports, as far as the caller may see them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetActivity {}

/// The audited directories of the caller's tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AuditedDirectories {}

/// The stored bytes of the unreferenced copies that are in their grace period. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QueuedBytes {}

/// The states of all keys of a tenant. Needs its manager or an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyStates {
    pub tenant: TenantId,
}

/// The names of a tenant's keys that have a policy. Needs its manager or an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeysWithPolicies {
    pub tenant: TenantId,
}

/// The text of a key's policy. Needs the tenant's manager or an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyPolicyText {
    pub tenant: TenantId,
    pub name: String,
}

/// Stores when keys were last used. The gateway vouches for the uses, and the caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportKeyUses {
    pub uses: Vec<KeyUse>,
}

/// A gateway that trusts no proxy has received forwarded requests. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportForwarding {}

/// After a recent [`ReportForwarding`], a bucket whose policy tests the client's address or scheme, as
/// `TENANT:BUCKET`. Needs an administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BucketBehindProxy {}

/// The quota of a directory. Needs read access to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QuotaAt {
    /// Ends in a slash.
    pub path: String,
    /// Whether to find the quota of a parent too, if the caller may read that parent.
    pub with_parents: bool,
}

/// The reply has `None` for a path that is not a file which the caller may read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LabelsAt {
    pub paths: Vec<String>,
}

/// The fence of a directory. Needs read access to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MirrorFenceAt {
    /// Empty, or ends in a slash.
    pub path: String,
}

/// A page of a tenant's declarations. Has only those that the caller may change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Declarations {
    pub tenant: TenantId,
    /// The text of the previous page's last item.
    pub after: String,
}

/// The initial keys of the tenant with this name, for a server that is starting. The caller is ignored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InitialKeys {
    pub tenant: String,
}
