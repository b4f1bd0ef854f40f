//! Lets the only voter of a group continue after entries of its log were lost.

use std::collections::BTreeMap;

use hay_common::ids::MemberId;
use openraft::BasicNode;
use openraft::storage::RaftLogStorage;

use super::{MemberDirectory, MemberReport};
use crate::error::{StartError, io_failed, raft_failed};
use crate::offline::forced_recovery::{ForcedRecovery, append_recovery};
use crate::storage::group_id::{self, BootstrapRecord, GroupId};
use crate::storage::lineage::read_member;
use crate::storage::log::{self, EndMark, LogConfig, LogStore};

/// What the check has learned about a member whose loss can be accepted.
pub(super) struct Plan {
    pub(super) log: LogConfig,
    pub(super) member: MemberId,
    pub(super) node: BasicNode,
}

impl MemberDirectory {
    /// Cuts the log at the first lost entry, keeps the cut bytes in a file, and continues the log as
    /// [`force_single_node`](crate::force_single_node) does. Does nothing unless a finding has the remedy
    /// [`AcceptLoss`](super::Remedy::AcceptLoss). After an interruption, a new check reports a loss again.
    /// Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn accept_loss(
        &self,
        report: &mut MemberReport,
        recovery: ForcedRecovery<'_>,
    ) -> Result<(), StartError> {
        let Some(Plan { log: config, member, node }) = report.acceptable.take() else { return Ok(()) };
        let (disk, group, applied) = (self.disk.as_ref(), config.name.clone(), config.applied);
        let log_dir = config.dir.clone();
        let cannot_write = io_failed("cannot write in", &self.dir);
        // A learner may have applied the lost entries, so it must not be accepted again.
        if let Some((former_id, mut recoveries)) = read_member(disk, &self.dir)? {
            recoveries.leave(former_id);
            recoveries.write(disk, &self.dir).map_err(cannot_write)?;
            let record = BootstrapRecord { id: GroupId(recovery.random.u128()), members: BTreeMap::new() };
            group_id::write_record(disk, &self.dir, &record).map_err(cannot_write)?;
        }
        let mut store =
            LogStore { log: log::open_accepting_loss(config, self.disk.clone())?, progress: None };
        let last = store.log.shared.index.lock().last();
        let appended = async {
            let ahead = applied.filter(|applied| last.is_none_or(|last| last.index < applied.index));
            if let Some(applied) = ahead {
                store.purge(applied).await?;
            }
            match ahead.or(last) {
                Some(last) => append_recovery(&mut store, last, member, node, recovery.commands).await,
                None => Ok(()),
            }
        };
        let appended = appended.await.map_err(|error| raft_failed(&group, &error));
        let finished = appended.and_then(|()| EndMark::remove(disk, &log_dir).map_err(cannot_write));
        store.log.stop();
        finished
    }
}
