//! Cluster administration: status, volumes and membership.

use hay_api as api;
use hay_common::ids::VolumeId;
use hay_common::limits::LIST_PAGE_DEFAULT;
use hay_common::model::SizeClass;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

/// The Raft group that a member belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberKind {
    /// The masters' group.
    Master,
    /// The filers' group.
    Filer,
}

impl MemberKind {
    /// The name in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Filer => "filer",
        }
    }
}

/// A background job that volume servers run on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Maintenance {
    /// Scrub: read the whole volume and verify its checksums.
    Verify,
    /// Rewrite the volume without its deleted needles.
    Compact,
}

impl Maintenance {
    /// The name in the HTTP API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Verify => "verify",
            Self::Compact => "compact",
        }
    }
}

/// The options of a volume repair.
#[derive(Debug, Clone, Copy, Default)]
pub struct RepairOptions<'a> {
    /// Only returns the plan.
    pub dry_run: bool,
    /// Cancels the repair in progress instead of starting one.
    pub cancel: bool,
    /// ID or address of a permanently lost volume server. Its replica is abandoned, even if it may have held
    /// unique data.
    pub lost_server: Option<&'a str>,
}

impl Client {
    /// Returns the cluster's status.
    pub async fn cluster_status(&self) -> Result<api::ClusterStatus, ApiError> {
        self.call(route(&api::GET_CLUSTER_STATUS)).await
    }

    /// Returns the page of volumes after the ID `after`. With `needing_repair`, only the sealed volumes that
    /// are under-replicated or have divergent replicas.
    pub async fn volumes(&self, after: VolumeId, needing_repair: bool) -> Result<api::VolumePage, ApiError> {
        // `lacking` is the released name of this filter.
        let route = route(&api::LIST_VOLUMES).query("after", after).query("limit", LIST_PAGE_DEFAULT);
        self.call(route.flag("lacking", needing_repair)).await
    }

    /// Returns one volume.
    pub async fn volume(&self, id: VolumeId) -> Result<api::Volume, ApiError> {
        self.call(route(&api::GET_VOLUME).at(id)).await
    }

    /// Starts or cancels the repair of a volume.
    pub async fn repair_volume(
        &self,
        id: VolumeId,
        options: RepairOptions<'_>,
    ) -> Result<api::RepairPlan, ApiError> {
        self.with_retries(|| self.repair_volume_once(id, options)).await
    }

    /// Like [`Client::repair_volume`] without retries, for callers that work through many volumes.
    pub async fn repair_volume_once(
        &self,
        id: VolumeId,
        options: RepairOptions<'_>,
    ) -> Result<api::RepairPlan, ApiError> {
        let RepairOptions { dry_run, cancel, lost_server } = options;
        // `give_up` and `without` are the released names of these parameters.
        let route = route(&api::REPAIR_VOLUME).at(id).query("dry_run", dry_run).query("give_up", cancel);
        self.call_once(route.optional("without", lost_server)).await
    }

    /// Creates volumes. Does not retry, because that could create twice as many.
    pub async fn create_volumes(
        &self,
        class: SizeClass,
        count: u32,
    ) -> Result<api::CreatedVolumes, ApiError> {
        let class = match class {
            SizeClass::Small => "small",
            SizeClass::Large => "large",
        };
        self.call_once(route(&api::CREATE_VOLUMES).query("class", class).query("count", count)).await
    }

    /// Seals a volume, or with `dry_run` checks that it can be sealed.
    pub async fn seal_volume(&self, id: VolumeId, dry_run: bool) -> Result<api::Volume, ApiError> {
        self.call(route(&api::SEAL_VOLUME).at(id).query("dry_run", dry_run)).await
    }

    /// Starts a scrub or compaction on every replica of a volume, without waiting for it.
    pub async fn start_maintenance(
        &self,
        id: VolumeId,
        job: Maintenance,
    ) -> Result<api::VolumeMaintenance, ApiError> {
        let endpoint = match job {
            Maintenance::Verify => &api::VERIFY_VOLUME,
            Maintenance::Compact => &api::COMPACT_VOLUME,
        };
        self.call(route(endpoint).at(id)).await
    }

    /// Returns the progress of the current or last scrub or compaction on every replica of a volume.
    pub async fn maintenance_status(
        &self,
        id: VolumeId,
        job: Maintenance,
    ) -> Result<api::VolumeMaintenance, ApiError> {
        let endpoint = match job {
            Maintenance::Verify => &api::GET_VERIFICATION,
            Maintenance::Compact => &api::GET_COMPACTION,
        };
        self.call(route(endpoint).at(id)).await
    }

    /// Compares one page of a volume's needles with the metadata. With `remove`, deletes the orphans.
    pub async fn check_volume(
        &self,
        id: VolumeId,
        from: Option<&str>,
        remove: bool,
    ) -> Result<api::VolumeCheck, ApiError> {
        let endpoint = if remove { &api::REMOVE_STRAYS } else { &api::COMPARE_VOLUME };
        self.call(route(endpoint).at(id).optional("from", from)).await
    }

    /// Like [`Self::check_volume`] with `remove`, but also deletes orphans that are older than the metadata.
    pub async fn remove_older_orphans(
        &self,
        id: VolumeId,
        from: Option<&str>,
    ) -> Result<api::VolumeCheck, ApiError> {
        self.call(route(&api::REMOVE_STRAYS).at(id).optional("from", from).query("older", true)).await
    }

    /// Checks that one page of referenced contents is readable.
    pub async fn check_contents(&self, after: Option<&str>) -> Result<api::ContentsCheck, ApiError> {
        self.call(route(&api::TRY_CONTENTS).optional("after", after)).await
    }

    /// Returns the space that deduplication and compression save.
    pub async fn savings(&self) -> Result<api::Savings, ApiError> {
        self.call(route(&api::GET_SAVINGS)).await
    }

    /// Returns the latest metadata scrub of each master. With `start`, begins a new one first.
    pub async fn scrub_masters(&self, start: bool) -> Result<api::MetadataScrub, ApiError> {
        self.call(route(if start { &api::SCRUB_MASTERS } else { &api::GET_MASTERS_SCRUB })).await
    }

    /// Returns the latest metadata scrub of each filer. With `start`, begins a new one first.
    pub async fn scrub_filers(&self, start: bool) -> Result<api::MetadataScrub, ApiError> {
        self.call(route(if start { &api::SCRUB_FILERS } else { &api::GET_FILERS_SCRUB })).await
    }

    /// Starts removing deleted data from every filer's files. [`Self::scrub_filers`] returns the progress.
    pub async fn compact_filers(&self) -> Result<api::MetadataScrub, ApiError> {
        self.call(route(&api::COMPACT_FILERS)).await
    }

    /// Unregisters a volume server, or with `dry_run` only identifies it.
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<api::ForgottenServer, ApiError> {
        self.call(route(&api::FORGET_SERVER).query("server", name).query("dry_run", dry_run)).await
    }

    /// Registers volumes that exist on volume servers but are unknown to the masters, or with `dry_run` only
    /// lists them.
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<api::AdoptionResult, ApiError> {
        self.call(route(&api::ADOPT_VOLUMES).query("dry_run", dry_run).flag("merge", merge)).await
    }

    /// Copies what is readable from damaged stale files and unused shards, and deletes them. With `dry_run`, only
    /// lists their volumes.
    pub async fn delete_damaged_old_data(&self, dry_run: bool) -> Result<api::AdoptionResult, ApiError> {
        self.call(route(&api::ADOPT_VOLUMES).query("dry_run", dry_run).query("delete_damaged", true)).await
    }

    /// Promotes a non-voting master or filer, given by ID or address, to a voter.
    pub async fn add_voter(
        &self,
        kind: MemberKind,
        name: &str,
        dry_run: bool,
    ) -> Result<api::MembershipChange, ApiError> {
        let endpoint = if kind == MemberKind::Master { &api::ADD_MASTER } else { &api::ADD_FILER };
        self.call(route(endpoint).query(kind.name(), name).query("dry_run", dry_run)).await
    }

    /// Has another voter elected if the master or filer `from`, given by ID or address, is the leader. The result
    /// names the leader.
    pub async fn move_leader(
        &self,
        kind: MemberKind,
        from: &str,
        dry_run: bool,
    ) -> Result<api::MembershipChange, ApiError> {
        let endpoint =
            if kind == MemberKind::Master { &api::MOVE_MASTER_LEADER } else { &api::MOVE_FILER_LEADER };
        self.call(route(endpoint).query(kind.name(), from).query("dry_run", dry_run)).await
    }

    /// Permanently removes a master or filer, given by ID or address, from its Raft group.
    pub async fn remove_raft_member(
        &self,
        kind: MemberKind,
        name: &str,
        dry_run: bool,
    ) -> Result<api::MembershipChange, ApiError> {
        let endpoint = if kind == MemberKind::Master { &api::REMOVE_MASTER } else { &api::REMOVE_FILER };
        self.call(route(endpoint).query(kind.name(), name).query("dry_run", dry_run)).await
    }
}
