//! One volume server's heartbeat stream.

use std::pin::pin;
use std::sync::Arc;

use hay_common::ids::{ClusterId, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_COMMANDS_QUEUED_MAX, HEARTBEAT_INTERVAL, HEARTBEAT_VOLUMES_MAX};
use hay_rpc::Peer;
use tokio::sync::{MutexGuard, mpsc};

use crate::core::MasterCore;
use crate::error::HeartbeatError;
use crate::limits::LARGE_REPORT_VOLUMES;
use crate::live::{Report, ReportOutcome, ServerCommand};
use crate::plan::{View, confirm, is_store_copy};
use crate::state::{Command, Node};

fn acknowledgement(view: &View<'_>, node: NodeId, sequence: u64) -> ServerCommand {
    ServerCommand::Acknowledge {
        sequence,
        heat_settings: view.tiering().map(|policy| policy.heat_settings()),
        is_store_copy: view.state.is_bucket_server(node) && is_store_copy(view),
    }
}

/// The master's side of a heartbeat stream.
pub(crate) struct Session {
    core: Arc<MasterCore>,
    peer: Option<Peer>,
    commands: mpsc::Sender<ServerCommand>,
    connected: Option<(NodeId, u64)>,
}

impl Session {
    /// Creates a session and the receiver for its commands. The first report identifies the server.
    pub(crate) fn new(core: Arc<MasterCore>, peer: Option<Peer>) -> (Self, mpsc::Receiver<ServerCommand>) {
        let (commands, out) = mpsc::channel(HEARTBEAT_COMMANDS_QUEUED_MAX);
        (Self { core, peer, commands, connected: None }, out)
    }

    /// Processes a report and wakes the background task.
    pub(crate) async fn handle_report(
        &mut self,
        cluster: ClusterId,
        report: Report,
    ) -> Result<(), HeartbeatError> {
        let core = &self.core;
        if !core.is_leader() {
            return Err(HeartbeatError::NotLeader);
        }
        let term = *core.live_term.lock();
        let node = report.node;
        self.check(cluster, &report)?;
        let is_new = !core.shared.state.read().nodes.contains_key(&node);
        let now = core.clock.monotonic();
        let session = match self.connected {
            Some((_, session)) => session,
            None => {
                if core.live.lock().is_id_in_use(node, report.instance, now) {
                    let address =
                        core.shared.state.read().nodes.get(&node).map(|known| known.address.clone());
                    return Err(HeartbeatError::DuplicateId { node, address: address.unwrap_or_default() });
                }
                self.register(node, &report.info).await?;
                // The term in which this report arrived may have ended during registration.
                if !core.is_leader() || *core.live_term.lock() != term {
                    return Err(HeartbeatError::NotLeader);
                }
                let session = core.live.lock().connect(node, self.commands.clone(), now);
                self.connected = Some((node, session));
                tracing::info!(%node, address = report.info.address, "volume server connected");
                session
            }
        };
        self.register(node, &report.info).await?;
        let sequence = report.sequence;
        let _turn = match report.volumes.len() > LARGE_REPORT_VOLUMES {
            true => Some(self.wait_for_turn(node, session, sequence).await?),
            false => None,
        };
        let now = core.clock.monotonic();
        let reported: Vec<VolumeId> = report.volumes.iter().map(|volume| volume.id).collect();
        let outcome = {
            let state = core.shared.state.read();
            let mut live = core.live.lock();
            let outcome = live.process_report(session, report, now);
            let acknowledgement = acknowledgement(&core.view(&state, &live), node, sequence);
            match outcome {
                ReportOutcome::Accepted => live.send(node, acknowledgement, now),
                ReportOutcome::NeedFullReport => live.send(node, ServerCommand::FullReport, now),
                ReportOutcome::Replaced => return Err(HeartbeatError::Replaced),
            }
            let confirmations = confirm(&core.view(&state, &live), node, reported);
            if !confirmations.is_empty() {
                live.send(node, ServerCommand::Confirm(confirmations), now);
            }
            outcome
        };
        if is_new {
            core.warn_if_unreplicated();
        }
        tracing::trace!(%node, sequence, accepted = outcome == ReportOutcome::Accepted, "heartbeat");
        core.notify();
        Ok(())
    }

    /// Waits until no other large report is being processed. After an election all servers send one at once.
    /// Each is answered while it waits, or it would reconnect and send the report again.
    async fn wait_for_turn(
        &self,
        node: NodeId,
        session: u64,
        sequence: u64,
    ) -> Result<MutexGuard<'_, ()>, HeartbeatError> {
        let core = &self.core;
        let mut turn = pin!(core.large_report.lock());
        loop {
            if let Ok(turn) = tokio::time::timeout(HEARTBEAT_INTERVAL, &mut turn).await {
                // Lets the heartbeats that have arrived meanwhile go first.
                tokio::task::yield_now().await;
                return core.is_leader().then_some(turn).ok_or(HeartbeatError::NotLeader);
            }
            if !core.is_leader() {
                return Err(HeartbeatError::NotLeader);
            }
            let (state, mut live) = (core.shared.state.read(), core.live.lock());
            let now = core.clock.monotonic();
            if !live.keep_alive(node, session, now) {
                return Err(HeartbeatError::Replaced);
            }
            let acknowledgement = acknowledgement(&core.view(&state, &live), node, sequence);
            live.send(node, acknowledgement, now);
        }
    }

    fn check(&self, cluster: ClusterId, report: &Report) -> Result<(), HeartbeatError> {
        if cluster != self.core.key.cluster() {
            return Err(HeartbeatError::WrongCluster(cluster));
        }
        if let Some(peer) = self.peer.filter(|peer| peer.node != report.node) {
            return Err(HeartbeatError::WrongNode { peer: peer.node, node: report.node });
        }
        if self.connected.is_some_and(|(node, _)| node != report.node) {
            return Err(HeartbeatError::SecondNode(report.node));
        }
        let volumes = report.volumes.len().max(report.removed.len()).max(report.finished_cleanups.len());
        if volumes > HEARTBEAT_VOLUMES_MAX { Err(HeartbeatError::TooMany(volumes)) } else { Ok(()) }
    }

    async fn register(&self, node: NodeId, info: &Node) -> Result<(), HeartbeatError> {
        let known = self.core.shared.state.read().nodes.get(&node).cloned();
        // The planner records the host.
        if known.is_some_and(|known| Node { host: info.host.clone(), ..known } == *info) {
            return Ok(());
        }
        self.core.change(&Command::Register { node, info: info.clone() }).await?;
        Ok(())
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some((node, session)) = self.connected {
            self.core.live.lock().disconnect(node, session);
        }
    }
}
