//! Keeps filers from starting with empty metadata over volumes that hold data, where every file would appear
//! to be deleted. The causes are a lost or unmounted disk, missing `--peers`, or an empty database.

use std::path::PathBuf;
use std::sync::Arc;

use hay_cluster_client::MasterClient;
use hay_cluster_client::master::VolumeInfo;
use hay_common::clock::SharedClock;
use hay_common::disk::Disk;
use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::random::SharedRandom;
use hay_consensus::{BootstrapCheck, Verdict};
use hay_filer::PostgresAddress;
use hay_rpc::DynMaster;
use parking_lot::Mutex;

use crate::directory::DataDirectory;

/// Where a filer keeps its metadata, which determines the advice in the error message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetadataLocation {
    /// In the directory of a filer without other peers.
    SingleFiler,
    /// In the directories of several filers.
    Group,
    /// In the directory of `hay server`.
    Standalone,
    Postgres,
}

impl MetadataLocation {
    fn refusal_message(self, evidence: &str) -> String {
        let (cause, advice) = match self {
            Self::SingleFiler => (
                "this filer has no metadata",
                "Mount its disk, or name the other filers with --peers. If the metadata is lost, move DIR/filer away \
                 and restore a backup with `hay filer restore`",
            ),
            Self::Group => (
                "none of the filers has metadata",
                "Mount their disks. If the metadata is lost, stop one filer, move its DIR/filer away and restore a \
                 backup there with `hay filer restore`",
            ),
            Self::Standalone => (
                "DIR/filer holds no metadata",
                "Mount its disk. If the metadata is lost, move DIR/filer away and restore a backup with `hay filer \
                 restore`",
            ),
            Self::Postgres => (
                "the filer's database holds no metadata",
                "Check its URL. If the metadata is lost, load a dump and run `hay filer restored`, or restore a backup \
                 with `hay filer restore` and `hay filer convert --to postgres`",
            ),
        };
        let all = if self == Self::Group { " all filers" } else { "" };
        format!(
            "{cause}, but {evidence}. {advice} (`hay filer find-backup` fetches one from the volumes). To abandon \
             all stored files instead, start{all} once with --begin-empty"
        )
    }
}

/// What the masters know about the data in the volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum VolumeUsage {
    Empty,
    /// The volumes hold data. The text gives the evidence.
    Used(String),
    /// It is not known whether they hold data. The text says why.
    Unknown(String),
}

/// Asks the masters whether a filer may start with empty metadata.
#[derive(Clone)]
pub(crate) struct EmptyMetadataGuard {
    pub masters: DynMaster,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub metadata: MetadataLocation,
    /// Skips the check.
    pub skip_check: bool,
    /// Why the start is waiting, for the readiness endpoint.
    pub wait_reason: Arc<Mutex<Option<String>>>,
}

impl EmptyMetadataGuard {
    /// The check that a Raft group runs before it is bootstrapped.
    pub fn bootstrap_check(&self) -> BootstrapCheck {
        let this = self.clone();
        BootstrapCheck::new(move || this.clone().verdict())
    }

    /// Returns the filer's directory. With `recreate`, a lost one is created again.
    ///
    /// A filer that would bootstrap alone is checked first, so that a refused start leaves no files that
    /// would block a restore.
    pub async fn check_directory(
        &self,
        directory: &DataDirectory,
        disk: &dyn Disk,
        recreate: bool,
    ) -> anyhow::Result<PathBuf> {
        if recreate {
            return Ok(directory.create_role(disk, "filer")?);
        }
        let is_single_filer =
            matches!(self.metadata, MetadataLocation::SingleFiler | MetadataLocation::Standalone);
        if is_single_filer && disk.file_len(&directory.join("filer/raft"))?.is_none() {
            self.bootstrap_check().wait().await.map_err(anyhow::Error::msg)?;
        }
        Ok(directory.member_dir(disk, "filer")?)
    }

    /// Checks a database before any table is created, so that a dump can still be loaded after a refusal.
    pub async fn check_database(&self, database: &PostgresAddress) -> anyhow::Result<()> {
        if self.skip_check || database.holds_metadata().await? {
            return Ok(());
        }
        let (this, database) = (self.clone(), database.clone());
        let check = BootstrapCheck::new(move || {
            let (this, database) = (this.clone(), database.clone());
            async move {
                let verdict = this.verdict().await;
                // Another filer may have initialised the database and stored the first files meanwhile.
                if database.holds_metadata().await.unwrap_or(false) { Verdict::Allow } else { verdict }
            }
        });
        check.wait().await.map_err(anyhow::Error::msg)
    }

    async fn verdict(self) -> Verdict {
        if self.skip_check {
            return Verdict::Allow;
        }
        let masters = MasterClient::start(self.masters, self.clock, self.random);
        let usage = volume_usage(&masters).await.unwrap_or_else(|failure| {
            VolumeUsage::Unknown(format!("the masters are unavailable ({})", failure.message))
        });
        match usage {
            VolumeUsage::Empty => Verdict::Allow,
            VolumeUsage::Used(evidence) => Verdict::Refuse(self.metadata.refusal_message(&evidence)),
            VolumeUsage::Unknown(cause) => {
                let reason = format!(
                    "there is no metadata yet, and it is unknown whether the volumes hold data: {cause}. Start the \
                     masters and all volume servers. After a loss of the metadata, use `hay filer restore`; \
                     --begin-empty skips this check"
                );
                *self.wait_reason.lock() = Some(reason.clone());
                Verdict::Wait(reason)
            }
        }
    }
}

async fn volume_usage(masters: &MasterClient) -> Result<VolumeUsage, Failure> {
    let (mut after, mut usage) = (VolumeId(0), VolumeUsage::Empty);
    loop {
        let page = masters.volumes(after, 0).await?;
        match examine(&page.volumes) {
            VolumeUsage::Empty => {}
            used @ VolumeUsage::Used(_) => return Ok(used),
            unknown @ VolumeUsage::Unknown(_) => usage = unknown,
        }
        after = page.volumes.last().map_or(after, |last| last.id);
        if !page.more {
            break;
        }
    }
    // The volume map is not enough, because new masters start with an empty one.
    let status = masters.cluster_status().await?;
    Ok(if status.unmapped_data {
        VolumeUsage::Used("the volume servers hold data in volumes that the masters do not know".to_owned())
    } else if status.servers_unknown {
        VolumeUsage::Unknown("the masters have no leader".to_owned())
    } else if after == VolumeId(0) && status.nodes.iter().all(|node| node.total_bytes == 0) {
        VolumeUsage::Unknown("no volume server has reported".to_owned())
    } else {
        usage
    })
}

/// Examines one page of the volume map, which lists a volume as empty until one of its servers has reported
/// it.
fn examine(volumes: &[VolumeInfo]) -> VolumeUsage {
    let contents: u64 = volumes.iter().map(|volume| volume.needles).sum();
    if contents > 0 {
        return VolumeUsage::Used(format!("the volumes hold {contents} or more contents"));
    }
    // A reported size is never zero, because it includes the superblock.
    let unreported =
        volumes.iter().find(|volume| volume.size_bytes == 0 && volume.state != VolumeState::Creating);
    unreported.map_or(VolumeUsage::Empty, |volume| {
        VolumeUsage::Unknown(format!("no server has reported volume {}", volume.id))
    })
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Epoch;
    use hay_common::model::SizeClass;

    use super::*;

    fn volume(id: u32, needles: u64) -> VolumeInfo {
        VolumeInfo {
            id: VolumeId(id),
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: VolumeState::Writable,
            members: Vec::new(),
            size_bytes: 4096,
            offline_size_bytes: 0,
            needles,
            garbage_bytes: 0,
            collection: String::new(),
            tier: String::new(),
            read_only_reason: None,
            coding: None,
        }
    }

    #[test]
    fn volumes_count_as_empty_only_if_all_were_reported_empty() {
        let unreported = || VolumeInfo { size_bytes: 0, ..volume(1, 0) };
        let creating = VolumeInfo { state: VolumeState::Creating, ..unreported() };
        assert_eq!(examine(&[creating, volume(2, 0)]), VolumeUsage::Empty);
        assert!(matches!(examine(&[unreported(), volume(2, 0)]), VolumeUsage::Unknown(_)));
        let used = examine(&[unreported(), volume(2, 3), volume(3, 4)]);
        assert_eq!(used, VolumeUsage::Used("the volumes hold 7 or more contents".to_owned()));
    }
}
