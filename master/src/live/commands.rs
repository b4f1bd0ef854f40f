//! Sends commands to volume servers, and remembers when each may be repeated.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{COMMAND_RESEND_INTERVAL, NODE_SUSPICION_PERIOD};
use hay_common::tiers::ShardCommand;

use super::{Confirmed, LiveState, ServerCommand};
use crate::limits::VOLUME_CREATE_TIMEOUT;

/// Confirmations of coded volumes in one message. Each lists up to 25 addresses.
const CODED_CONFIRMATIONS_MAX: usize = 512;

/// What distinguishes the commands for one volume. Each is resent independently of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum CommandKind {
    /// A creation, seal, backfill or release in this epoch.
    Replica(Epoch),
    Purge,
    Scrub,
    DeleteShard,
    RebuildShard {
        generation: u64,
    },
}

/// What a server was last told about a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastConfirmation {
    /// The volume's entry, or the lack of one, as of this map version.
    Version(u64),
    Dropped,
}

impl LastConfirmation {
    fn of(confirmed: &Confirmed) -> Self {
        if confirmed.dropped { Self::Dropped } else { Self::Version(confirmed.changed_version) }
    }
}

/// The key under which a sent command is remembered, if the planner resends it.
fn tracking_key(command: &ServerCommand) -> Option<(VolumeId, CommandKind)> {
    match command {
        ServerCommand::Create { volume, epoch, .. }
        | ServerCommand::Seal { volume, epoch }
        | ServerCommand::Release { volume, epoch, .. }
        | ServerCommand::Backfill { volume, epoch, .. } => Some((*volume, CommandKind::Replica(*epoch))),
        ServerCommand::Purge { volume, .. } => Some((*volume, CommandKind::Purge)),
        ServerCommand::Scrub { volume } => Some((*volume, CommandKind::Scrub)),
        ServerCommand::Shard(command) => Some(shard_tracking_key(command)),
        ServerCommand::Confirm(_) | ServerCommand::FullReport | ServerCommand::Acknowledge { .. } => None,
    }
}

fn shard_tracking_key(command: &ShardCommand) -> (VolumeId, CommandKind) {
    match command {
        ShardCommand::Delete { id, .. } => (id.volume, CommandKind::DeleteShard),
        ShardCommand::Rebuild { layout, generation, .. } => {
            (layout.volume, CommandKind::RebuildShard { generation: *generation })
        }
    }
}

impl LiveState {
    /// Whether a command may be sent, or resent, to a connected server.
    pub(super) fn is_due(&self, node: NodeId, key: (VolumeId, CommandKind), now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| {
            live_node.has_full_report
                && live_node.commands.is_some()
                && live_node
                    .sent
                    .get(&key)
                    .is_none_or(|at| now.saturating_sub(*at) >= COMMAND_RESEND_INTERVAL)
        })
    }

    /// Whether a command for this volume and epoch may be sent, or resent, to a server.
    pub fn is_command_due(&self, node: NodeId, volume: VolumeId, epoch: Epoch, now: Duration) -> bool {
        self.is_due(node, (volume, CommandKind::Replica(epoch)), now)
    }

    /// Whether a scrub command may be sent, or resent, to a server.
    pub fn is_scrub_due(&self, node: NodeId, volume: VolumeId, now: Duration) -> bool {
        self.is_due(node, (volume, CommandKind::Scrub), now)
    }

    /// Whether a command about a shard may be sent, or resent, to a server.
    pub fn is_shard_command_due(&self, node: NodeId, command: &ShardCommand, now: Duration) -> bool {
        self.is_due(node, shard_tracking_key(command), now)
    }

    /// The last confirmation of a volume on a server's current stream.
    pub fn last_confirmation(&self, node: NodeId, volume: VolumeId) -> Option<LastConfirmation> {
        self.nodes.get(&node)?.confirmed.get(&volume).copied()
    }

    /// Queues a command. If the queue is full, the command is dropped and resent later.
    pub fn send(&mut self, node: NodeId, command: ServerCommand, now: Duration) {
        if let ServerCommand::Confirm(volumes) = &command
            && volumes.len() > CODED_CONFIRMATIONS_MAX
            && volumes.iter().any(|volume| volume.stripe.is_some())
        {
            return volumes
                .chunks(CODED_CONFIRMATIONS_MAX)
                .for_each(|part| self.send(node, ServerCommand::Confirm(part.to_vec()), now));
        }
        let Some(live_node) = self.nodes.get_mut(&node) else { return };
        if let Some(key) = tracking_key(&command) {
            live_node.sent.retain(|_, at| now.saturating_sub(*at) < COMMAND_RESEND_INTERVAL);
            live_node.sent.insert(key, now);
        }
        if let ServerCommand::Backfill { volume, epoch, .. } = &command {
            self.moves.record_copy_request(*volume, *epoch, now);
        }
        if let ServerCommand::Create { volume, .. } = &command {
            live_node.create_requested.retain(|_, at| now.saturating_sub(*at) < VOLUME_CREATE_TIMEOUT * 2);
            live_node.create_requested.entry(*volume).or_insert(now);
        }
        if let ServerCommand::Seal { volume, .. } = &command {
            self.seals.retain(|_, at| now.saturating_sub(*at) < NODE_SUSPICION_PERIOD);
            self.seals.insert(*volume, now);
        }
        let confirmations: Vec<(VolumeId, LastConfirmation)> = match &command {
            ServerCommand::Confirm(volumes) => {
                volumes.iter().map(|c| (c.volume, LastConfirmation::of(c))).collect()
            }
            _ => Vec::new(),
        };
        if let Some(commands) = &live_node.commands
            && let Err(error) = commands.try_send(command)
        {
            tracing::debug!(%node, %error, "volume server command queue full");
            if !confirmations.is_empty() {
                // Only a full report causes confirmations to be resent, so request one at the next heartbeat.
                live_node.has_full_report = false;
                live_node.confirmed.clear();
            }
            return;
        }
        live_node.confirmed.extend(confirmations);
    }
}
