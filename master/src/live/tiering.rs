//! Queries of the soft state about tier directories and their cleanup.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{Cleanup, FailedDisk, ServerTiering};

use super::LiveState;
use super::commands::CommandKind;

impl LiveState {
    /// A server's report about tiers. `None` if it has not reported.
    pub fn tiering(&self, node: NodeId) -> Option<&ServerTiering> {
        self.nodes.get(&node)?.tiering.as_ref()
    }

    pub fn is_draining(&self, node: NodeId) -> bool {
        self.tiering(node).is_some_and(|tiering| tiering.draining)
    }

    pub fn is_read_only(&self, node: NodeId) -> bool {
        self.tiering(node).is_some_and(|tiering| tiering.read_only_dir.is_some())
    }

    /// Whether two servers are directories of one process.
    pub fn share_process(&self, one: NodeId, other: NodeId) -> bool {
        let process =
            |node| self.tiering(node).map(|tiering| tiering.process).filter(|process| *process != 0);
        process(one).is_some() && process(one) == process(other)
    }

    /// Equal for the directories of one process, unless each disk is a failure domain.
    pub fn failure_unit(&self, node: NodeId) -> Result<(u128, &str), NodeId> {
        let process = self.tiering(node).map(|tiering| tiering.process).filter(|process| *process != 0);
        process.zip(self.nodes.get(&node).map(|live_node| live_node.host.as_str())).ok_or(node)
    }

    /// Whether two servers must never hold replicas of the same volume.
    pub fn fail_together(&self, one: NodeId, other: NodeId) -> bool {
        self.failure_unit(one) == self.failure_unit(other)
    }

    /// The most replicas of one volume that these servers can hold.
    pub fn count_independent(&self, nodes: impl IntoIterator<Item = NodeId>) -> usize {
        nodes.into_iter().map(|node| self.failure_unit(node)).collect::<BTreeSet<_>>().len()
    }

    /// The failed directories of all running processes, each with a server of its process.
    pub fn failed_disks(&self, now: Duration) -> Vec<(NodeId, &FailedDisk)> {
        let mut processes = BTreeSet::new();
        let running =
            self.nodes.keys().filter(|node| self.is_connected(**node) && self.is_responsive(**node, now));
        let reports = running
            .filter_map(|node| Some((*node, self.tiering(*node)?)))
            .filter(|(_, tiering)| processes.insert(tiering.process));
        reports
            .flat_map(|(node, tiering)| tiering.disks.failed.iter().map(move |disk| (node, disk)))
            .collect()
    }

    /// Number of reporting servers beyond the first of each process. A process with three tier directories
    /// contributes two.
    pub fn extra_directories(&self) -> usize {
        let tierings = self.nodes.values().filter_map(|live_node| live_node.tiering.as_ref());
        let processes: Vec<u128> =
            tierings.map(|tiering| tiering.process).filter(|process| *process != 0).collect();
        processes.len() - processes.iter().collect::<BTreeSet<_>>().len()
    }

    /// Whether the server recently reported this command as finished.
    pub fn has_finished_cleanup(&self, node: NodeId, cleanup: Cleanup) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| live_node.finished_cleanups.contains_key(&cleanup))
    }

    /// Whether a purge command may be sent, or resent, to a server.
    pub fn is_purge_due(&self, node: NodeId, volume: VolumeId, now: Duration) -> bool {
        self.is_due(node, (volume, CommandKind::Purge), now)
    }
}
