//! Queries of the soft state about tier directories and their cleanup.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{Cleanup, ServerTiering};

use super::{LiveState, PURGE_EPOCH};

impl LiveState {
    /// A server's report about tiers. `None` if it has not reported or does not support moves.
    pub fn tiering(&self, node: NodeId) -> Option<&ServerTiering> {
        self.nodes.get(&node)?.tiering.as_ref()
    }

    pub fn is_draining(&self, node: NodeId) -> bool {
        self.tiering(node).is_some_and(|tiering| tiering.draining)
    }

    /// Whether two servers are directories of one process, and so fail together.
    pub fn share_process(&self, one: NodeId, other: NodeId) -> bool {
        let process =
            |node| self.tiering(node).map(|tiering| tiering.process).filter(|process| *process != 0);
        process(one).is_some() && process(one) == process(other)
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
        self.is_command_due(node, volume, PURGE_EPOCH, now)
    }
}
