//! The roles that may call each method, and each method's time limit. Roles that are not listed are denied.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::call::{Description, Method, Senders};

use super::{Role, Rpc};

/// How long a call may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// A small call: [`hay_common::limits::RPC_TIMEOUT`].
    Call,
    /// A bulk stream, or a call that moves as much data: [`hay_common::limits::RPC_BULK_TIMEOUT`].
    Bulk,
    /// A stream that lasts as long as its connection. Its initial response has a small call's deadline.
    LongLived,
}

use Role::{Admin, Filer, Gateway, Master, VolumeServer};

/// The roles that may call `rpc`.
pub fn roles(rpc: Rpc) -> &'static [Role] {
    match rpc {
        // The filer moves staged and restored contents into volumes.
        Rpc::VolumeAppendBatch | Rpc::VolumeAppend => &[Gateway, Filer],
        // Volume servers replicate appends to each other and copy needles for repair.
        Rpc::VolumeReplicateBatch | Rpc::VolumeReplicate | Rpc::VolumeShard => &[VolumeServer],
        // The filer compares the needles with its metadata.
        Rpc::VolumeListNeedles => &[VolumeServer, Filer],
        Rpc::VolumeReadBatch | Rpc::VolumeRead => &[Gateway, VolumeServer, Filer],
        Rpc::VolumeVolumeStatus => &[Gateway, VolumeServer, Filer, Admin],
        // Verification and compaction jobs that an operator requests. They cost disk time but never remove a
        // live needle.
        Rpc::VolumeChore => &[Gateway, Admin],
        // An administrator promotes a directory.
        Rpc::VolumePinNeedles => &[Gateway],
        // Only the metadata shows which needles are unreferenced.
        Rpc::VolumeDeleteBatch => &[Filer],

        // Only gateways may act for a principal.
        Rpc::FilerBegin
        | Rpc::FilerCommitBatch
        | Rpc::FilerResolveBatch
        | Rpc::FilerChanges
        | Rpc::FilerOpenSessions
        | Rpc::FilerQueryS3
        | Rpc::FilerLosses
        | Rpc::FilerCheckVolume
        | Rpc::FilerCheckContents
        | Rpc::FilerScrubFilers => &[Gateway],
        // The receiver narrows this for each request, with `authorize_request`.
        Rpc::FilerQuery | Rpc::FilerPerform => &[Gateway, Filer],
        Rpc::FilerFilerStatus | Rpc::FilerChangeFilers => &[Gateway, Admin],

        Rpc::MasterHeartbeat => &[VolumeServer],
        Rpc::MasterLeaseWrite => &[Gateway, Filer],
        Rpc::MasterExchangeCommitMarks => &[Filer],
        Rpc::MasterVolumeMap | Rpc::MasterWatchVolumeMap => &[Gateway, VolumeServer, Filer, Admin],
        Rpc::MasterClusterStatus => &[Master, Gateway, VolumeServer, Filer, Admin],
        Rpc::MasterListVolumeFaults | Rpc::MasterAbandonVolume | Rpc::MasterSetReplicas => {
            &[Gateway, Filer, Admin]
        }
        Rpc::MasterRepairVolume
        | Rpc::MasterChangeMasters
        | Rpc::MasterScrubMasters
        | Rpc::MasterForgetServer
        | Rpc::MasterAdoptVolumes
        | Rpc::MasterCreateVolumes
        | Rpc::MasterSealVolume
        | Rpc::MasterMoveVolume
        | Rpc::MasterListJobs
        | Rpc::MasterChangeJob
        | Rpc::MasterTierStatus
        | Rpc::MasterDrainServer
        | Rpc::MasterSetMaintenanceWindow
        | Rpc::MasterBalanceVolumes
        | Rpc::MasterGetMaintenanceStatus => &[Gateway, Admin],

        // Clients ask a member which group it belongs to, and learn nothing else.
        Rpc::RaftDescribe => &[Master, Filer, Gateway, VolumeServer],
        // The receiver also checks that the caller has the role of the named group.
        Rpc::RaftAppendEntries
        | Rpc::RaftRequestVote
        | Rpc::RaftPreVote
        | Rpc::RaftTakeOver
        | Rpc::RaftInstallSnapshot
        | Rpc::RaftPromise
        | Rpc::RaftRejoin
        | Rpc::RaftScrub
        | Rpc::RaftProbe
        | Rpc::RaftReadIndex
        | Rpc::RaftNote
        | Rpc::RaftJoin => &[Master, Filer],
    }
}

/// Checks that `role` may send a filer this request through `method`. The method must be the request's own, because
/// read-only access and the limits on calls go by method.
pub fn authorize_request(role: Role, method: Method, request: Description) -> Result<(), Failure> {
    let roles: &[Role] = match request.senders {
        Senders::Gateways => &[Gateway],
        Senders::Filers => &[Filer],
        Senders::GatewaysAndFilers => &[Gateway, Filer],
    };
    if method == request.method && roles.contains(&role) {
        return Ok(());
    }
    let text =
        format!("a {role} may not send a filer the request {} through the method {method:?}", request.name);
    Err(Failure::new(ErrorCode::Forbidden, text))
}

/// How long a call to `rpc` may take.
pub fn lifetime(rpc: Rpc) -> Lifetime {
    match rpc {
        // A pin waits for other pins, and one read of a slow bucket can outlast a small call.
        Rpc::VolumeAppend | Rpc::VolumeRead | Rpc::VolumeReplicate | Rpc::VolumePinNeedles => Lifetime::Bulk,
        // A snapshot transfer has no deadline. Both ends abort it if it stalls.
        Rpc::MasterHeartbeat | Rpc::MasterWatchVolumeMap | Rpc::RaftInstallSnapshot => Lifetime::LongLived,
        Rpc::VolumeAppendBatch
        | Rpc::VolumeReadBatch
        | Rpc::VolumeVolumeStatus
        | Rpc::VolumeReplicateBatch
        | Rpc::VolumeListNeedles
        | Rpc::VolumeChore
        | Rpc::VolumeDeleteBatch
        | Rpc::VolumeShard
        | Rpc::FilerBegin
        | Rpc::FilerCommitBatch
        | Rpc::FilerResolveBatch
        | Rpc::FilerChanges
        | Rpc::FilerOpenSessions
        | Rpc::FilerFilerStatus
        | Rpc::FilerQuery
        | Rpc::FilerPerform
        | Rpc::FilerQueryS3
        | Rpc::FilerLosses
        | Rpc::FilerChangeFilers
        | Rpc::FilerScrubFilers
        | Rpc::MasterScrubMasters
        | Rpc::FilerCheckVolume
        | Rpc::FilerCheckContents
        | Rpc::MasterLeaseWrite
        | Rpc::MasterVolumeMap
        | Rpc::MasterClusterStatus
        | Rpc::RaftAppendEntries
        | Rpc::RaftRequestVote
        | Rpc::RaftPreVote
        | Rpc::RaftTakeOver
        | Rpc::RaftDescribe
        | Rpc::RaftPromise
        | Rpc::RaftRejoin
        | Rpc::RaftScrub
        | Rpc::RaftProbe
        | Rpc::RaftReadIndex
        | Rpc::RaftNote
        | Rpc::RaftJoin
        | Rpc::MasterRepairVolume
        | Rpc::MasterChangeMasters
        | Rpc::MasterForgetServer
        | Rpc::MasterAdoptVolumes
        | Rpc::MasterCreateVolumes
        | Rpc::MasterSealVolume
        | Rpc::MasterMoveVolume
        | Rpc::MasterListJobs
        | Rpc::MasterChangeJob
        | Rpc::MasterTierStatus
        | Rpc::MasterDrainServer
        | Rpc::MasterSetMaintenanceWindow
        | Rpc::MasterBalanceVolumes
        | Rpc::MasterSetReplicas
        | Rpc::MasterListVolumeFaults
        | Rpc::MasterAbandonVolume
        | Rpc::MasterExchangeCommitMarks
        | Rpc::MasterGetMaintenanceStatus => Lifetime::Call,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hay_metadata::call::AnyRequest;

    use super::*;
    use crate::ReadOnly;

    const PROTOS: [&str; 4] = [
        include_str!("../../../proto/proto/haystore/v1/volume.proto"),
        include_str!("../../../proto/proto/haystore/v1/filer.proto"),
        include_str!("../../../proto/proto/haystore/v1/master.proto"),
        include_str!("../../../proto/proto/haystore/v1/raft.proto"),
    ];

    /// Parses the .proto files into (service, method, whether either direction streams). `Carry` is omitted,
    /// because the calls that it multiplexes are checked individually.
    fn declared() -> Vec<(String, String, bool)> {
        let mut found = Vec::new();
        for text in PROTOS {
            let mut service = "";
            for line in text.lines() {
                if let Some(rest) = line.strip_prefix("service ") {
                    service = rest.trim_end_matches(" {");
                }
                let method = line.trim().strip_prefix("rpc ").and_then(|r| r.split_once('('));
                if let Some((name, rest)) = method.filter(|(name, _)| *name != "Carry") {
                    found.push((service.to_owned(), name.to_owned(), rest.contains("stream ")));
                }
            }
        }
        found
    }

    #[test]
    fn every_declared_method_is_in_the_table() {
        // Compare as maps, because `Rpc::ALL` lists imported files before the files that import them.
        let declared: BTreeMap<String, bool> = declared()
            .into_iter()
            .map(|(service, method, streams)| {
                (format!("{service}{method}"), streams || method == "PinNeedles")
            })
            .collect();
        let listed: BTreeMap<String, bool> =
            Rpc::ALL.iter().map(|rpc| (format!("{rpc:?}"), lifetime(*rpc) != Lifetime::Call)).collect();
        assert_eq!(listed, declared);
        for rpc in Rpc::ALL {
            assert!(!roles(*rpc).is_empty(), "no role may call {rpc:?}");
        }
    }

    #[test]
    fn discriminants_index_the_method_list() {
        for (index, rpc) in Rpc::ALL.iter().enumerate() {
            assert_eq!(*rpc as usize, index);
        }
    }

    #[test]
    fn administrators_only_read_the_status_and_change_the_filers() {
        assert_eq!(roles(Rpc::FilerFilerStatus), [Gateway, Admin]);
        assert_eq!(roles(Rpc::FilerChangeFilers), [Gateway, Admin]);
        assert_eq!(roles(Rpc::FilerQuery), [Gateway, Filer]);
        assert_eq!(roles(Rpc::FilerPerform), [Gateway, Filer]);
    }

    #[test]
    fn only_gateways_act_for_principals() {
        let other_methods =
            [Rpc::FilerFilerStatus, Rpc::FilerChangeFilers, Rpc::FilerPerform, Rpc::FilerQuery];
        for rpc in Rpc::ALL.iter().filter(|rpc| rpc.service() == "filer" && !other_methods.contains(rpc)) {
            assert_eq!(roles(*rpc), [Gateway], "{rpc:?}");
        }
        assert_eq!(roles(Rpc::MasterHeartbeat), [VolumeServer]);
    }

    /// The requests, the roles that may send them, and whether read-only access may. Change this only on purpose.
    const SENDERS: [(&str, &[Role], bool); 4] = [
        (
            "Identify ListQuery ManifestQuery NextChanges TenantSelector KeyQuery PrincipalsQuery \
             ShareQuery AuditQuery OpenTree CheckPermission GrantSelector FollowLink FollowMount \
             NamespaceSelector SharedWithMeQuery Period ChargingStatus ContentUsage SharedQuery \
             EncryptionAt ChunkingAt EncryptionStatus GetOffsiteStatus ReadOffsite SavedQuery VersionsQuery \
             SignInUser WasCreated WebhookTargets EventRules FindRoute TreeQuota CheckPublicLink \
             TraitsQuery DeletedQuery SearchQuery TenantStates TenantOfCaller RefusePrivileged OffsiteRequest \
             DirectorySnapshotsQuery FormerGrantsQuery WriteCheck CheckSignIn DescribeCaller ReportActivity GetActivity \
             HistoryQuery AuditedDirectories QueuedBytes LinkAllowanceAt KeyStates ReportKeyUses \
             ReportForwarding BucketBehindProxy ReviewQuery ListPublicLinks BucketsQuery QuotaAt \
             KeysWithPolicies KeyPolicyText ConversionQuery DeltaCheck LabelsAt MirrorFenceAt Declarations \
             InitialKeys ExportQuery BackgroundRequest StoredWeights",
            &[Gateway],
            true,
        ),
        (
            "TrafficReport \
             OwnedQuery FindUpload OwnUploads AllUploads OtherUploads UploadChunks MaintainKeys Backups ReadBackup",
            &[Gateway],
            false,
        ),
        ("LastPointStep", &[Filer, Gateway], true),
        ("Bootstrap", &[Filer], false),
    ];

    #[test]
    fn each_request_is_open_to_exactly_its_roles() {
        let mut expected = BTreeMap::new();
        for (names, roles, is_read) in SENDERS {
            expected.extend(names.split(' ').map(|name| (name, (roles.to_vec(), is_read))));
        }
        let methods = [
            (Rpc::FilerQuery, Method::Query),
            (Rpc::FilerChanges, Method::Changes),
            (Rpc::FilerPerform, Method::Perform),
        ];
        let mut found: BTreeMap<&str, (Vec<Role>, bool)> = BTreeMap::new();
        for request in AnyRequest::ALL {
            let (senders, is_read) = found.entry(request.name).or_default();
            for role in [Master, VolumeServer, Filer, Gateway, Admin] {
                for (rpc, method) in methods {
                    if roles(rpc).contains(&role) && authorize_request(role, method, *request).is_ok() {
                        senders.push(role);
                        *is_read |= ReadOnly::check(rpc).is_ok();
                    }
                }
            }
        }
        assert_eq!(found, expected);
    }

    #[test]
    fn only_masters_and_filers_call_raft() {
        for rpc in Rpc::ALL.iter().filter(|rpc| rpc.service() == "raft" && **rpc != Rpc::RaftDescribe) {
            assert_eq!(roles(*rpc), [Master, Filer], "{rpc:?}");
        }
    }
}
