//! The output of the planner.

pub(crate) mod adoption;
pub(crate) mod repair;

use hay_common::ids::{NodeId, VolumeId};

use crate::live::ServerCommand;
use crate::state::Command;

/// The leader's next actions. Planning again after they have taken effect yields nothing new.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Commands to propose to the Raft group.
    pub commands: Vec<Command>,
    /// Commands to send to volume servers.
    pub server_commands: Vec<(NodeId, ServerCommand)>,
    /// Copies that `commands` abort, each with the reason.
    pub aborted: Vec<(VolumeId, String)>,
    /// Rebuilds of shards that `commands` cancel, each with its target and error.
    pub failed_rebuilds: Vec<(VolumeId, NodeId, String)>,
}
