//! Sends commands to volume servers, and remembers when each may be repeated.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{COMMAND_RESEND_INTERVAL, NODE_SUSPICION_PERIOD};

use super::{LiveState, ServerCommand, shards};
use crate::limits::VOLUME_CREATE_TIMEOUT;

/// Placeholder epoch under which sent purge commands are tracked. Under their real epoch they could collide
/// with a release command for the same volume.
pub(super) const PURGE_EPOCH: Epoch = Epoch(0);
/// The same for scrub commands.
const SCRUB_EPOCH: Epoch = Epoch(u64::MAX);
/// Confirmations of coded volumes in one message. Each lists up to 25 addresses.
const CODED_CONFIRMATIONS_MAX: usize = 512;

impl LiveState {
    /// Whether a command for this volume and epoch may be sent, or resent, to a connected server.
    pub fn is_command_due(&self, node: NodeId, volume: VolumeId, epoch: Epoch, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| {
            live_node.has_full_report
                && live_node.commands.is_some()
                && live_node
                    .sent
                    .get(&(volume, epoch))
                    .is_none_or(|at| now.saturating_sub(*at) >= COMMAND_RESEND_INTERVAL)
        })
    }

    /// Whether a scrub command may be sent, or resent, to a server.
    pub fn is_scrub_due(&self, node: NodeId, volume: VolumeId, now: Duration) -> bool {
        self.is_command_due(node, volume, SCRUB_EPOCH, now)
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
        if let ServerCommand::Create { volume, epoch, .. }
        | ServerCommand::Seal { volume, epoch }
        | ServerCommand::Release { volume, epoch, .. }
        | ServerCommand::Backfill { volume, epoch, .. } = &command
        {
            live_node.sent.retain(|_, at| now.saturating_sub(*at) < COMMAND_RESEND_INTERVAL);
            live_node.sent.insert((*volume, *epoch), now);
        }
        if let ServerCommand::Backfill { volume, epoch, .. } = &command {
            self.moves.record_copy_request(*volume, *epoch, now);
        }
        if let ServerCommand::Purge { volume, .. } = &command {
            live_node.sent.insert((*volume, PURGE_EPOCH), now);
        }
        if let ServerCommand::Shard(command) = &command {
            live_node.sent.retain(|_, at| now.saturating_sub(*at) < COMMAND_RESEND_INTERVAL);
            live_node.sent.insert(shards::tracking_key(command), now);
        }
        if let ServerCommand::Scrub { volume } = &command {
            live_node.sent.retain(|_, at| now.saturating_sub(*at) < COMMAND_RESEND_INTERVAL);
            live_node.sent.insert((*volume, SCRUB_EPOCH), now);
        }
        if let ServerCommand::Create { volume, .. } = &command {
            live_node.create_requested.retain(|_, at| now.saturating_sub(*at) < VOLUME_CREATE_TIMEOUT * 2);
            live_node.create_requested.entry(*volume).or_insert(now);
        }
        if let ServerCommand::Seal { volume, .. } = &command {
            self.seals.retain(|_, at| now.saturating_sub(*at) < NODE_SUSPICION_PERIOD);
            self.seals.insert(*volume, now);
        }
        let confirmed_versions: Vec<(VolumeId, u64)> = match &command {
            ServerCommand::Confirm(volumes) => {
                volumes.iter().map(|c| (c.volume, c.changed_version)).collect()
            }
            _ => Vec::new(),
        };
        if let Some(commands) = &live_node.commands
            && let Err(error) = commands.try_send(command)
        {
            tracing::debug!(%node, %error, "volume server command queue full");
            if !confirmed_versions.is_empty() {
                // Only a full report causes confirmations to be resent, so request one at the next heartbeat.
                live_node.has_full_report = false;
                live_node.confirmed.clear();
            }
            return;
        }
        live_node.confirmed.extend(confirmed_versions);
    }
}
