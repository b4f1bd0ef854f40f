//! The filer's status, consistency checks, backups, key maintenance and membership.

use bytes::Bytes;
use hay_common::cluster::{GroupMember, MemberScrub, MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, ClusterId, ContentHash, VolumeId};
use hay_metadata::backups::{Backup, BackupsChange};
use hay_metadata::caller::{Caller, TokenHash};
use hay_metadata::requests::{Backups, Bootstrap, ReadBackup};
use hay_metadata::status::{
    ContentsCheck, GarbageStatus, MergerStatus, ReconcilerTotals, StagingStatus, StorageSizes, VolumeCheck,
};
use hay_metadata::tenants::Usage;
use hay_rpc::convert::{ConvertError, WireId, encode_optional, required};
use hay_rpc::v1;
use tonic::Request;

use super::{FilerClient, NO_CALLER};
use crate::grpc::{into_reply, members, probe_padding};

/// Which orphan needles a consistency check deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanRemoval {
    None,
    /// All, but the check fails at an orphan that is older than the metadata.
    SinceMetadata,
    All,
}

impl From<&v1::CheckVolumeRequest> for OrphanRemoval {
    fn from(request: &v1::CheckVolumeRequest) -> Self {
        match (request.remove, request.remove_older) {
            (false, _) => Self::None,
            (true, false) => Self::SinceMetadata,
            (true, true) => Self::All,
        }
    }
}

/// A filer's status and statistics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilerStatus {
    pub background_jobs: Vec<hay_common::jobs::BackgroundJob>,
    pub cluster: ClusterId,
    pub raft_term: u64,
    /// The last applied log index.
    pub raft_applied: u64,
    pub log_time_ms: u64,
    pub tenants: Vec<Usage>,
    /// Number of contents that tenants own.
    pub contents_owned: u64,
    /// The sum of their reference counts.
    pub references: u64,
    pub copies: u64,
    /// Total size of the copies' needles.
    pub copy_bytes: u64,
    /// Number of rows in the delete queue.
    pub delete_queue: u64,
    /// Manifests that do not belong to a file yet.
    pub manifests_unpublished: u64,
    /// Deleted manifests whose chunk references are still being released.
    pub manifests_draining: u64,
    /// Number of live ingest sessions.
    pub sessions: u64,
    /// `sync` or `async`.
    pub durability: String,
    /// The metadata storage engine.
    pub path_index_mode: String,
    /// Why the filer is not ready, if it is not.
    pub not_ready: Option<String>,
    /// Members of the filers' Raft group.
    pub filers: Vec<GroupMember>,
    /// The problem that keeps the responding filer from working, if any.
    pub filers_problem: Option<String>,
    /// Why the filer refuses writes for lack of space, if it does.
    pub storage_full: Option<String>,
    pub garbage: GarbageStatus,
    pub staging: StagingStatus,
    /// Status of the job that merges duplicate copies.
    pub merger: MergerStatus,
    /// Totals of the consistency checks between volumes and metadata.
    pub reconciler: ReconcilerTotals,
    /// Uploads are deduplicated across tenants, which reveals what other tenants store.
    pub dedup_across_tenants: bool,
    /// Findings about the members' files, disks and links that do not keep it from working.
    pub metadata_warnings: Vec<String>,
    /// When the responding member last scrubbed its metadata, in ms since the Unix epoch.
    pub metadata_scrubbed_ms: Option<u64>,
}

impl TryFrom<v1::FilerStatusReply> for FilerStatus {
    type Error = ConvertError;

    fn try_from(status: v1::FilerStatusReply) -> Result<Self, ConvertError> {
        Ok(Self {
            cluster: ClusterId::from_wire("filer_status.cluster", &status.cluster)?,
            raft_term: status.raft_term,
            raft_applied: status.raft_applied,
            log_time_ms: status.log_time_ms,
            tenants: status.tenants.into_iter().map(Usage::try_from).collect::<Result<_, _>>()?,
            contents_owned: status.contents_owned,
            references: status.references,
            copies: status.copies,
            copy_bytes: status.copy_bytes,
            delete_queue: status.delete_queue,
            manifests_unpublished: status.manifests_unpublished,
            manifests_draining: status.manifests_draining,
            sessions: status.sessions,
            durability: status.durability,
            path_index_mode: status.path_index_mode,
            not_ready: (!status.ready).then_some(status.not_ready_reason),
            garbage: status.garbage.unwrap_or_default().into(),
            staging: status.staging.unwrap_or_default().into(),
            merger: status.merger.unwrap_or_default().into(),
            reconciler: status.reconciler.unwrap_or_default().into(),
            dedup_across_tenants: status.dedup_across_tenants,
            metadata_warnings: status.metadata_warnings,
            metadata_scrubbed_ms: status.metadata_scrubbed_ms,
            filers: status.filers.into_iter().map(Into::into).collect(),
            background_jobs: status.background_jobs.into_iter().map(Into::into).collect(),
            filers_problem: (!status.filers_problem.is_empty()).then_some(status.filers_problem),
            storage_full: (!status.storage_full.is_empty()).then_some(status.storage_full),
        })
    }
}

impl FilerClient {
    /// Returns the filer's status.
    pub async fn status(&self) -> Result<FilerStatus, Failure> {
        let reply = self.0.filer.filer_status(Request::new(v1::FilerStatusRequest::default())).await;
        Ok(into_reply(reply)?.try_into()?)
    }

    /// Exchanges a large message with a filer that serves. Also succeeds if a majority of the filers answer that
    /// none serves, because the fault is then not the caller's.
    pub async fn probe(&self) -> Result<(), Failure> {
        let request = v1::FilerStatusRequest { with_sizes: false, probe: Some(probe_padding()) };
        into_reply(self.0.filer.filer_status(Request::new(request)).await).map(drop)
    }

    /// Measures the size of all files before and after deduplication and compression.
    pub async fn storage_sizes(&self) -> Result<StorageSizes, Failure> {
        let request = Request::new(v1::FilerStatusRequest { with_sizes: true, probe: None });
        let sizes = into_reply(self.0.filer.filer_status(request).await)?.sizes;
        Ok(required("filer_status.sizes", sizes)?.into())
    }

    /// Compares a page of a sealed volume's needles with the metadata, and deletes the orphans that `removal`
    /// selects. `from` is the previous page's cursor. Safe to repeat.
    pub async fn check_volume(
        &self,
        volume: VolumeId,
        from: Option<&str>,
        removal: OrphanRemoval,
    ) -> Result<VolumeCheck, Failure> {
        let request = v1::CheckVolumeRequest {
            volume: volume.0,
            from: from.unwrap_or_default().to_owned(),
            remove: removal != OrphanRemoval::None,
            remove_older: removal == OrphanRemoval::All,
        };
        Ok(into_reply(self.0.filer.check_volume(Request::new(request)).await)?.into())
    }

    /// Checks that the page of contents after `after` is readable.
    pub async fn check_contents(&self, after: Option<ContentHash>) -> Result<ContentsCheck, Failure> {
        let request = v1::CheckContentsRequest { after: encode_optional(after) };
        Ok(into_reply(self.0.filer.check_contents(Request::new(request)).await)?.try_into()?)
    }

    /// Applies `change`, if any, at most once, and returns the retained backups. `caller` is used only for
    /// the audit log and must be authorised beforehand.
    pub async fn backups(
        &self,
        caller: Option<Caller>,
        change: Option<BackupsChange>,
    ) -> Result<Vec<Backup>, Failure> {
        self.call(NO_CALLER, Backups { actor: caller.map(|caller| caller.token), change }).await
    }

    /// Reads as much of a backup's export from `offset` as fits in one reply. Reading past the end shows that
    /// the download is complete, and removes the export.
    pub async fn read_backup(&self, id: BackupId, offset: u64) -> Result<Bytes, Failure> {
        let piece = self.call(NO_CALLER, ReadBackup { id, offset }).await?;
        let text = "a piece of the backup was damaged on its way from the filer; try again";
        piece.verified().cloned().ok_or_else(|| Failure::new(ErrorCode::Unavailable, text))
    }

    /// Creates `tenant` if needed, with the token as its administrator. For an existing tenant, the token is
    /// added only if `renew` is set. Returns whether the token now belongs to an administrator. Only filers
    /// may call this.
    pub async fn bootstrap(&self, tenant: &str, token_hash: [u8; 32], renew: bool) -> Result<bool, Failure> {
        self.call(NO_CALLER, Bootstrap { tenant: tenant.to_owned(), token: TokenHash(token_hash), renew })
            .await
    }

    /// Returns the latest metadata scrub of each filer. With `start`, begins a new one first.
    pub async fn scrub_filers(&self, start: bool) -> Result<Vec<MemberScrub>, Failure> {
        members::scrubs(
            self.0.filer.scrub_filers(Request::new(v1::ScrubMembersRequest { start, compact: false })).await,
        )
    }

    /// Starts a scrub before which each filer removes deleted rows from its files.
    pub async fn compact_filers(&self) -> Result<Vec<MemberScrub>, Failure> {
        let request = Request::new(v1::ScrubMembersRequest { start: true, compact: true });
        let scrubs = members::scrubs(self.0.filer.scrub_filers(request).await)?;
        if scrubs.is_empty() {
            let text = "the filers cannot compact metadata that is in PostgreSQL; run VACUUM FULL there";
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        Ok(scrubs)
    }

    /// Changes the filers' Raft group. `name` is a filer's id or address.
    /// With `dry_run`, only reports the effect.
    pub async fn change_filers(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, Failure> {
        let request = Request::new(members::change(name, change, dry_run));
        Ok(into_reply(self.0.filer.change_filers(request).await)?.try_into()?)
    }
}
