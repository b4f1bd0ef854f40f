//! The table of the requests that a filer answers: the reply to each, how it travels, and who may send it. Commands,
//! path lookups and S3 reads are not here, because the data path has gRPC methods of its own.
//!
//! Requests and replies travel with named fields. A filer refuses a request with a field that it does not know, because
//! the field may be a restriction. A new field of a request must therefore be omitted while it is unset, with
//! `#[serde(default, skip_serializing_if = "…")]`. A new field of a reply needs `#[serde(default)]`. Neither is
//! possible in a type that is also encoded with postcard.
//!
//! The guard checks a caller's role against the method. The filer then checks the role against the request, and refuses
//! a request that arrives through another method than its own.
//!
//! To detect an unknown field, the filer encodes each request again, and refuses it unless the bytes are the same. A
//! command, request or field that a filer does not know fails with `overloaded`, which clients retry during an upgrade.

use hay_common::ids::TenantId;
use hay_common::model::LocatedChunk;
use hay_common::staged::StagedData;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{
    activity, audit, backups, buckets, caller, conversion, declarations, events, feed, keys, labels, leases,
    lookup, mirror_fences, namespaces, offsite, permissions, policies, presigned, principals, requests,
    review, s3, shared_with_me, shares, tenants, undo, uploads, usage,
};

/// A request to a filer. It must be safe to repeat, because the client retries it while it goes unanswered.
pub trait Request: Into<AnyRequest> {
    type Reply: Serialize + DeserializeOwned;
}

/// The gRPC method that carries a request. A filer refuses the request through any other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Open to read-only access, which restores files from a backup.
    Query,
    /// Also open to read-only access. These calls wait long, so they have a limit of their own.
    Changes,
    /// Closed to read-only access.
    Perform,
}

/// Which filer gets a request when the filers share a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// The one that serves the caller's tenant.
    ByTenant,
    /// The one that answered last, or the leader that it names. The request may depend on the leader's memory.
    ToLeader,
}

/// The roles that may send a request. Only gateways may act for a principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Senders {
    Gateways,
    Filers,
    GatewaysAndFilers,
}

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Description {
    pub name: &'static str,
    pub method: Method,
    pub routing: Routing,
    pub senders: Senders,
}

/// The items of a page, and whether more pages follow.
pub type Paged<T> = (Vec<T>, bool);
/// The items of a page, and the cursor of the next.
pub type WithCursor<T> = (Vec<T>, Option<Vec<u8>>);

macro_rules! request_table {
    ($($module:ident::$name:ident => $reply:ty, $method:ident, $routing:ident, $senders:ident;)*) => {
        /// Any request, as it travels. It is identified by the name of its type.
        #[derive(Debug, Clone, Serialize, Deserialize)]
        pub enum AnyRequest {
            $($name($module::$name),)*
        }

        impl AnyRequest {
            /// The descriptions of all requests.
            pub const ALL: &[Description] = &[$(describe!($name, $method, $routing, $senders),)*];

            pub fn description(&self) -> Description {
                match self {
                    $(Self::$name(_) => describe!($name, $method, $routing, $senders),)*
                }
            }
        }

        $(
            impl Request for $module::$name {
                type Reply = $reply;
            }

            impl From<$module::$name> for AnyRequest {
                fn from(request: $module::$name) -> Self {
                    Self::$name(request)
                }
            }
        )*
    };
}

macro_rules! describe {
    ($name:ident, $method:ident, $routing:ident, $senders:ident) => {
        Description {
            name: stringify!($name),
            method: Method::$method,
            routing: Routing::$routing,
            senders: Senders::$senders,
        }
    };
}

request_table! {
    // Files
    requests::Identify => caller::Whoami, Query, ByTenant, Gateways;
    lookup::ListQuery => lookup::Page, Query, ByTenant, Gateways;
    lookup::ManifestQuery => Vec<LocatedChunk>, Query, ByTenant, Gateways;
    lookup::OwnedQuery => lookup::OwnedContents, Perform, ByTenant, Gateways;
    requests::NextChanges => feed::FeedPage, Changes, ByTenant, Gateways;
    feed::HistoryQuery => feed::HistoryPage, Query, ToLeader, Gateways;
    lookup::SearchQuery => lookup::SearchPage, Query, ToLeader, Gateways;
    s3::TraitsQuery => Vec<s3::EntryTraits>, Query, ToLeader, Gateways;
    requests::LabelsAt => Vec<Option<labels::FileLabels>>, Query, ToLeader, Gateways;
    leases::WriteCheck => leases::WriteProspect, Query, ToLeader, Gateways;
    leases::DeltaCheck => leases::DeltaProspect, Query, ToLeader, Gateways;
    requests::MirrorFenceAt => Option<mirror_fences::MirrorFence>, Query, ToLeader, Gateways;

    // Uploads
    requests::FindUpload => uploads::UploadStatus, Perform, ByTenant, Gateways;
    requests::OwnUploads => Paged<uploads::Upload>, Perform, ByTenant, Gateways;
    requests::AllUploads => Paged<uploads::Upload>, Perform, ByTenant, Gateways;
    requests::OtherUploads => Paged<uploads::OtherUpload>, Perform, ByTenant, Gateways;
    requests::UploadChunks => uploads::ChunksPage, Perform, ByTenant, Gateways;

    // The trash, snapshots and versions
    undo::SavedQuery => (undo::SavedPage, Vec<Option<feed::NamedActor>>), Query, ToLeader, Gateways;
    undo::DirectorySnapshotsQuery => undo::DirectorySnapshotsPage, Query, ToLeader, Gateways;
    undo::VersionsQuery => undo::VersionsPage, Query, ToLeader, Gateways;
    undo::DeletedQuery => undo::DeletedPage, Query, ToLeader, Gateways;
    undo::FormerGrantsQuery => undo::FormerGrantsPage, Query, ToLeader, Gateways;

    // Permissions and sharing
    requests::OpenTree => TenantId, Query, ByTenant, Gateways;
    requests::CheckPermission => bool, Query, ByTenant, Gateways;
    permissions::GrantSelector => WithCursor<permissions::GrantInfo>, Query, ByTenant, Gateways;
    requests::FollowLink => (TenantId, String), Query, ByTenant, Gateways;
    requests::FollowMount => Option<(TenantId, String)>, Query, ByTenant, Gateways;
    namespaces::NamespaceSelector => Paged<namespaces::Namespace>, Query, ByTenant, Gateways;
    shared_with_me::SharedWithMeQuery => shared_with_me::SharedWithMePage, Query, ByTenant, Gateways;
    shares::ShareQuery => Paged<shares::Share>, Query, ByTenant, Gateways;
    requests::CheckPublicLink => presigned::LinkTerms, Query, ToLeader, Gateways;
    requests::ListPublicLinks => (presigned::PublicLinkPage, Vec<(presigned::LinkTerms, presigned::LinkBinding)>), Query, ToLeader, Gateways;
    requests::LinkAllowanceAt => presigned::LinkAllowance, Query, ToLeader, Gateways;
    review::ReviewQuery => review::ReviewReply, Query, ToLeader, Gateways;

    // Tenants, users and keys
    tenants::TenantSelector => Paged<tenants::Tenant>, Query, ToLeader, Gateways;
    principals::PrincipalsQuery => WithCursor<principals::PrincipalSummary>, Query, ToLeader, Gateways;
    keys::KeyQuery => Paged<keys::KeyInfo>, Query, ToLeader, Gateways;
    requests::KeyStates => Vec<keys::KeyState>, Query, ToLeader, Gateways;
    requests::KeysWithPolicies => Vec<String>, Query, ToLeader, Gateways;
    requests::KeyPolicyText => Option<String>, Query, ToLeader, Gateways;
    requests::ReportKeyUses => (), Query, ToLeader, Gateways;
    requests::SignInUser => principals::SignedIn, Query, ToLeader, Gateways;
    requests::CheckSignIn => (), Query, ToLeader, Gateways;
    requests::Declarations => declarations::DeclarationPage, Query, ToLeader, Gateways;
    requests::InitialKeys => Vec<declarations::InitialKey>, Query, ToLeader, Gateways;
    requests::WasCreated => Option<bool>, Query, ToLeader, Gateways;
    // A filer registers the token that it writes to its directory. It could write that to the metadata anyway.
    requests::Bootstrap => bool, Perform, ToLeader, Filers;

    // Admission and routing in the gateway
    requests::FindRoute => requests::Route, Query, ToLeader, Gateways;
    requests::TenantStates => Vec<tenants::TenantState>, Query, ToLeader, Gateways;
    requests::RefusePrivileged => (), Query, ToLeader, Gateways;
    requests::StoredWeights => Vec<tenants::StoredWeight>, Query, ToLeader, Gateways;
    requests::TenantOfCaller => Option<tenants::CallerTenant>, Query, ToLeader, Gateways;
    requests::DescribeCaller => Option<(tenants::CallerTenant, activity::Sender, Option<keys::KeyState>)>, Query, ToLeader, Gateways;
    requests::ReportActivity => (), Query, ToLeader, Gateways;
    requests::GetActivity => activity::ClusterActivity, Query, ToLeader, Gateways;
    requests::ReportForwarding => (), Query, ToLeader, Gateways;
    requests::BucketBehindProxy => Option<String>, Query, ToLeader, Gateways;

    // Usage and quotas
    usage::Period => usage::UsageReport, Query, ToLeader, Gateways;
    usage::ExportQuery => usage::ExportPage, Query, ToLeader, Gateways;
    usage::TrafficReport => (), Perform, ToLeader, Gateways;
    requests::ChargingStatus => usage::ChargingState, Query, ToLeader, Gateways;
    requests::ContentUsage => usage::ContentReport, Query, ToLeader, Gateways;
    usage::SharedQuery => WithCursor<usage::SharedContent>, Query, ToLeader, Gateways;
    buckets::BucketsQuery => buckets::BucketSummaries, Query, ToLeader, Gateways;
    requests::TreeQuota => Option<u64>, Query, ToLeader, Gateways;
    requests::QuotaAt => Option<buckets::DirectoryQuota>, Query, ToLeader, Gateways;
    requests::QueuedBytes => u64, Query, ToLeader, Gateways;

    // The audit log and events
    audit::AuditQuery => audit::AuditPage, Query, ToLeader, Gateways;
    requests::AuditedDirectories => Vec<policies::DirectoryPolicy<()>>, Query, ToLeader, Gateways;
    requests::WebhookTargets => Vec<events::TargetInfo>, Query, ToLeader, Gateways;
    requests::EventRules => events::TreeRules, Query, ToLeader, Gateways;

    // Encryption and chunking
    requests::EncryptionAt => policies::EffectiveEncryption, Query, ByTenant, Gateways;
    requests::ChunkingAt => policies::EffectiveChunking, Query, ByTenant, Gateways;
    requests::EncryptionStatus => policies::ClusterEncryption, Query, ByTenant, Gateways;
    requests::MaintainKeys => policies::KeysPage, Perform, ToLeader, Gateways;
    conversion::ConversionQuery => conversion::ConversionPage, Query, ToLeader, Gateways;
    conversion::BackgroundRequest => conversion::BackgroundReply, Query, ToLeader, Gateways;

    // Backups and the off-site copy
    requests::Backups => Vec<backups::Backup>, Perform, ToLeader, Gateways;
    requests::ReadBackup => StagedData, Perform, ToLeader, Gateways;
    requests::GetOffsiteStatus => offsite::OffsiteStatus, Query, ToLeader, Gateways;
    offsite::OffsiteRequest => offsite::OffsiteReply, Query, ToLeader, Gateways;
    requests::ReadOffsite => StagedData, Query, ToLeader, Gateways;
    // A filer that is about to stop asks for a last recovery point.
    offsite::LastPointStep => offsite::LastPoint, Query, ToLeader, GatewaysAndFilers;
}
