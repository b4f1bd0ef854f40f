//! The queries that travel to the filer as these types. New queries belong here; those of earlier releases
//! have gRPC methods of their own.

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_common::staged::StagedData;
use serde::{Deserialize, Serialize};

use crate::activity::{ActivityRow, ClusterActivity, Sender};
use crate::buckets::{BucketSummaries, BucketsQuery, DirectoryQuota};
use crate::conversion::{BackgroundReply, BackgroundRequest, ConversionPage, ConversionQuery};
use crate::declarations::{DeclarationPage, InitialKey};
use crate::events::{TargetInfo, TreeRules};
use crate::feed::{HistoryPage, HistoryQuery, NamedActor};
use crate::keys::{KeyState, KeyUse};
use crate::labels::FileLabels;
use crate::leases::{DeltaCheck, DeltaProspect, WriteCheck, WriteProspect};
use crate::lookup::{SearchPage, SearchQuery};
use crate::mirror_fences::MirrorFence;
use crate::offsite::{LastPoint, LastPointStep, OffsiteReply, OffsiteRequest, OffsiteStatus, PlacedContent};
use crate::policies::DirectoryPolicy;
use crate::presigned::{LinkAllowance, LinkBinding, LinkTerms, PublicLinkPage, PublicLinkQuery};
use crate::principals::{SignIn, SignedIn, TokenSignIn};
use crate::review::{ReviewQuery, ReviewReply};
use crate::s3::{EntryTraits, TraitsQuery};
use crate::shared_with_me::{SharedWithMePage, SharedWithMeQuery};
use crate::tenants::{CallerTenant, InitialItem, TenantState};
use crate::undo::{
    DeletedPage, DeletedQuery, FormerGrantsPage, FormerGrantsQuery, SavedPage, SavedQuery, VersionsPage,
    VersionsQuery,
};

/// A read from one snapshot, on behalf of a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataQuery {
    /// Gateways send this one as a `PermissionQuery`, which older filers understand.
    SharedWithMe(SharedWithMeQuery),
    /// Like the filer's other status, it is open to every gateway. The caller is ignored.
    OffsiteStatus,
    /// A range of a restored copy. As with a read from a volume, the lookup has authorised it, and the caller is
    /// ignored.
    ReadOffsite(PlacedContent, Range<u32>),
    /// The trash or the snapshots.
    Saved(SavedQuery),
    /// The versions of a file.
    Versions(VersionsQuery),
    /// The gateway vouches for the identity, and the caller is ignored. Writes the user's rows if they are
    /// missing or outdated.
    SignIn(SignIn),
    /// Whether the item has ever been created. The caller is ignored, because its token may have been revoked
    /// since. The reply is `None` until the first tenant exists.
    WasCreated(InitialItem),
    WebhookTargets,
    /// The event rules of the caller's tree.
    EventRules,
    /// Which filer should serve the caller's requests. `bucket` is empty except for S3. Access is not checked, so
    /// the reply must not leave the gateway.
    Route {
        bucket: String,
    },
    /// The hard limit on the bytes of the caller's tree.
    Quota,
    PublicLinks(PublicLinkQuery),
    /// Fails unless the caller has this public link.
    CheckPublicLink {
        id: u64,
        expires_ms: u64,
    },
    Traits(TraitsQuery),
    Deleted(DeletedQuery),
    Search(SearchQuery),
    /// The states of these tenants, in order. Open to every gateway: the caller is ignored.
    TenantStates(Vec<TenantId>),
    /// The tenant whose bucket an unsigned request for this name reaches. Access is not checked, so the reply
    /// must not leave the gateway.
    BucketOwner(String),
    /// The caller's tenant, or `None` if its token is refused. No denial is audited, because the request that
    /// the gateway is admitting will be.
    CallerTenant,
    /// Needs an administrator.
    Offsite(OffsiteRequest),
    FormerGrants(FormerGrantsQuery),
    CheckWrite(WriteCheck),
    /// The reply is that of `SignIn`.
    TokenSignIn(TokenSignIn),
    /// Fails if the caller comes from an external identity whose user has not signed in for this long.
    CheckSignIn {
        idle_ms_max: u64,
    },
    /// Like `PublicLinks`, with states that take `CheckSignIn` into account.
    PublicLinksWithin {
        query: PublicLinkQuery,
        idle_ms_max: u64,
    },
    /// Like `CallerTenant`, with names. With a bucket, it describes an unsigned request as `BucketOwner` does.
    NamedCaller {
        bucket: Option<String>,
    },
    /// Replaces a gateway's previous report. The caller is ignored.
    ReportActivity {
        gateway: u64,
        rows: Vec<ActivityRow>,
    },
    Activity,
    History(HistoryQuery),
    /// Like `Saved`, with the actor of each item.
    AttributedSaved(SavedQuery),
    /// The audited directories of the caller's tree.
    AuditedDirectories,
    /// The stored bytes of the unreferenced copies that are in their grace period. The caller is ignored.
    QueuedBytes,
    /// Like `TokenSignIn`, but creates no user.
    ExistingSignIn(TokenSignIn),
    /// Like `CheckPublicLink`, and returns the link's terms.
    LinkTerms {
        id: u64,
        expires_ms: u64,
    },
    /// Like `PublicLinksWithin`, with the terms of each link.
    LinksWithTerms {
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    },
    /// What the link policy allows the caller at this path.
    LinkAllowance(String),
    /// Like `NamedCaller` without a bucket, and with the caller's key if it has one.
    KeyedCaller,
    /// The states of all keys of a tenant. Needs its manager or an administrator.
    KeyStates(TenantId),
    /// Stores when keys were last used. The gateway vouches for the uses, and the caller is ignored.
    ReportKeyUses(Vec<KeyUse>),
    /// A gateway that trusts no proxy has received forwarded requests. The caller is ignored.
    ReportForwarding,
    /// After a recent `ReportForwarding`, a bucket whose policy tests the client's address or scheme, as
    /// `TENANT:BUCKET`. Needs an administrator.
    BucketBehindProxy,
    Review(ReviewQuery),
    /// Like `LinksWithTerms`, with the binding of each link.
    LinksWithBindings {
        query: PublicLinkQuery,
        idle_ms_max: Option<u64>,
    },
    Buckets(BucketsQuery),
    /// The quota of the directory with this path, which ends in a slash. Needs read access to it.
    DirectoryQuota(String),
    /// Like `DirectoryQuota`, but also finds the quota of a parent, if the caller may read that parent.
    EnclosingQuota(String),
    /// The names of a tenant's keys that have a policy. Needs its manager or an administrator.
    KeysWithPolicies(TenantId),
    /// The text of a key's policy. Needs the same.
    KeyPolicy {
        tenant: TenantId,
        name: String,
    },
    /// Needs an administrator.
    Conversion(ConversionQuery),
    /// Also fails while a filer lacks [`crate::action::Action::AddCreditedReferences`].
    CheckDelta(DeltaCheck),
    /// The reply has `None` for a path that is not a file which the caller may read.
    Labels(Vec<String>),
    /// From a server that is about to stop. The caller is ignored.
    LastPoint(LastPointStep),
    /// The fence of the directory with this path, which is empty or ends in a slash. Needs read access to it.
    MirrorFence(String),
    /// A page of a tenant's declarations, after the text of an item. Has only those that the caller may change.
    Declarations {
        tenant: TenantId,
        after: String,
    },
    /// The initial keys of the tenant with this name. From a server that is starting. The caller is ignored.
    InitialKeys(String),
    /// The gateway acts on its own authority, and the caller is ignored.
    BackgroundConversion(BackgroundRequest),
}

/// The reply to the [`MetadataQuery`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetadataReply {
    SharedWithMe(SharedWithMePage),
    OffsiteStatus(OffsiteStatus),
    ReadOffsite(StagedData),
    Saved(SavedPage),
    Versions(VersionsPage),
    SignIn(SignedIn),
    WasCreated(Option<bool>),
    WebhookTargets(Vec<TargetInfo>),
    EventRules(TreeRules),
    Route(Route),
    Quota(Option<u64>),
    PublicLinks(PublicLinkPage),
    CheckPublicLink,
    Traits(Vec<EntryTraits>),
    Deleted(DeletedPage),
    Search(SearchPage),
    TenantStates(Vec<TenantState>),
    BucketOwner(Option<TenantId>),
    CallerTenant(Option<CallerTenant>),
    Offsite(OffsiteReply),
    FormerGrants(FormerGrantsPage),
    CheckWrite(WriteProspect),
    CheckSignIn,
    NamedCaller(Option<(CallerTenant, Sender)>),
    ReportActivity,
    Activity(ClusterActivity),
    History(HistoryPage),
    AttributedSaved(SavedPage, Vec<Option<NamedActor>>),
    AuditedDirectories(Vec<DirectoryPolicy<()>>),
    QueuedBytes(u64),
    LinkTerms(LinkTerms),
    LinksWithTerms(PublicLinkPage, Vec<LinkTerms>),
    LinkAllowance(LinkAllowance),
    KeyedCaller(Option<(CallerTenant, Sender)>, Option<KeyState>),
    KeyStates(Vec<KeyState>),
    ReportKeyUses,
    ReportForwarding,
    BucketBehindProxy(Option<String>),
    Review(ReviewReply),
    LinksWithBindings(PublicLinkPage, Vec<(LinkTerms, LinkBinding)>),
    Buckets(BucketSummaries),
    DirectoryQuota(Option<DirectoryQuota>),
    EnclosingQuota(Option<DirectoryQuota>),
    KeysWithPolicies(Vec<String>),
    KeyPolicy(Option<String>),
    Conversion(ConversionPage),
    CheckDelta(DeltaProspect),
    Labels(Vec<Option<FileLabels>>),
    LastPoint(LastPoint),
    MirrorFence(Option<MirrorFence>),
    Declarations(DeclarationPage),
    InitialKeys(Vec<InitialKey>),
    BackgroundConversion(BackgroundReply),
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
