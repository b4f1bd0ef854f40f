//! The roles that may call each method, and each method's time limit. Roles that are not listed are denied.

use super::{Role, Rpc};

/// How long a call may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    /// A small call: [`hay_common::limits::RPC_TIMEOUT`].
    Call,
    /// A bulk stream: [`hay_common::limits::RPC_BULK_TIMEOUT`].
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
        // Only the metadata shows which needles are unreferenced.
        Rpc::VolumeDeleteBatch => &[Filer],

        // Only gateways may act for a principal.
        Rpc::FilerWhoami
        | Rpc::FilerBegin
        | Rpc::FilerCommitBatch
        | Rpc::FilerResolveBatch
        | Rpc::FilerReadManifest
        | Rpc::FilerFindOwn
        | Rpc::FilerList
        | Rpc::FilerChanges
        | Rpc::FilerOpenSessions
        | Rpc::FilerListTenants
        | Rpc::FilerListKeys
        | Rpc::FilerListPeople
        | Rpc::FilerAudit
        | Rpc::FilerPermissions
        | Rpc::FilerListShares
        | Rpc::FilerUsage
        | Rpc::FilerUploads
        | Rpc::FilerEncryption
        | Rpc::FilerKeepKeys
        | Rpc::FilerQueryS3
        | Rpc::FilerLosses
        | Rpc::FilerCheckVolume
        | Rpc::FilerCheckContents
        | Rpc::FilerBackups
        | Rpc::FilerScrubFilers
        | Rpc::FilerReadBackup => &[Gateway],
        // The receiver lets a filer ask only for a last recovery point.
        Rpc::FilerQuery => &[Gateway, Filer],
        Rpc::FilerFilerStatus | Rpc::FilerChangeFilers => &[Gateway, Admin],
        // Registers the token that a filer writes to its directory. A filer could write it to the metadata
        // anyway.
        Rpc::FilerBootstrap => &[Filer],

        Rpc::MasterHeartbeat => &[VolumeServer],
        Rpc::MasterLeaseWrite => &[Gateway, Filer],
        Rpc::MasterExchangeCommitMarks => &[Filer],
        Rpc::MasterVolumeMap | Rpc::MasterWatchVolumeMap => &[Gateway, VolumeServer, Filer, Admin],
        Rpc::MasterClusterStatus => &[Master, Gateway, VolumeServer, Filer, Admin],
        Rpc::MasterListVolumeFaults | Rpc::MasterAbandonVolume => &[Gateway, Filer, Admin],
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
        | Rpc::MasterSetReplicas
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
        | Rpc::RaftJoin => &[Master, Filer],
    }
}

/// How long a call to `rpc` may take.
pub fn lifetime(rpc: Rpc) -> Lifetime {
    match rpc {
        Rpc::VolumeAppend | Rpc::VolumeRead | Rpc::VolumeReplicate => Lifetime::Bulk,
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
        | Rpc::FilerWhoami
        | Rpc::FilerBegin
        | Rpc::FilerCommitBatch
        | Rpc::FilerResolveBatch
        | Rpc::FilerReadManifest
        | Rpc::FilerFindOwn
        | Rpc::FilerList
        | Rpc::FilerChanges
        | Rpc::FilerOpenSessions
        | Rpc::FilerFilerStatus
        | Rpc::FilerListTenants
        | Rpc::FilerListKeys
        | Rpc::FilerListPeople
        | Rpc::FilerAudit
        | Rpc::FilerPermissions
        | Rpc::FilerListShares
        | Rpc::FilerUsage
        | Rpc::FilerUploads
        | Rpc::FilerEncryption
        | Rpc::FilerKeepKeys
        | Rpc::FilerQuery
        | Rpc::FilerQueryS3
        | Rpc::FilerLosses
        | Rpc::FilerChangeFilers
        | Rpc::FilerScrubFilers
        | Rpc::MasterScrubMasters
        | Rpc::FilerBootstrap
        | Rpc::FilerCheckVolume
        | Rpc::FilerCheckContents
        | Rpc::FilerBackups
        | Rpc::FilerReadBackup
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

    use super::*;

    const PROTOS: [&str; 4] = [
        include_str!("../../proto/haystore/v1/volume.proto"),
        include_str!("../../proto/haystore/v1/filer.proto"),
        include_str!("../../proto/haystore/v1/master.proto"),
        include_str!("../../proto/haystore/v1/raft.proto"),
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
            .map(|(service, method, streams)| (format!("{service}{method}"), streams))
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
    fn only_gateways_act_for_principals() {
        let other_methods =
            [Rpc::FilerFilerStatus, Rpc::FilerChangeFilers, Rpc::FilerBootstrap, Rpc::FilerQuery];
        for rpc in Rpc::ALL.iter().filter(|rpc| rpc.service() == "filer" && !other_methods.contains(rpc)) {
            assert_eq!(roles(*rpc), [Gateway], "{rpc:?}");
        }
        assert_eq!(roles(Rpc::MasterHeartbeat), [VolumeServer]);
    }

    #[test]
    fn only_masters_and_filers_call_raft() {
        for rpc in Rpc::ALL.iter().filter(|rpc| rpc.service() == "raft" && **rpc != Rpc::RaftDescribe) {
            assert_eq!(roles(*rpc), [Master, Filer], "{rpc:?}");
        }
    }
}
