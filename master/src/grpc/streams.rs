//! The long-lived streams: heartbeats with their commands, and changes to the volume map.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::convert::WireId;
use hay_rpc::v1;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::convert::{decode_report, encode_command, encode_page};
use crate::core::MasterCore;
use crate::live::ServerCommand;
use crate::operations::heartbeat::Session;

/// Processes reports until the stream ends, an error occurs or the master shuts down.
pub(super) async fn process_reports(
    core: Arc<MasterCore>,
    mut session: Session,
    mut reports: Streaming<v1::HeartbeatReport>,
    failures: mpsc::Sender<Status>,
) {
    let mut closing = core.closing.subscribe();
    let mut leading = core.group.leading();
    loop {
        let report = tokio::select! {
            report = reports.message() => report,
            _ = closing.wait_for(|closing| *closing) => return,
            // The client has dropped the command stream.
            () = failures.closed() => return,
            _ = leading.wait_for(Option::is_none) => Err(core.to_error_status(Failure::new(ErrorCode::NotLeader, "this master is no longer the leader"))),
        };
        let processed = match report {
            Ok(None) => return,
            Ok(Some(report)) => match decode_report(report) {
                Ok((cluster, report)) => {
                    session.handle_report(cluster, report).await.map_err(|e| core.to_error_status(e.into()))
                }
                Err(error) => Err(error.into()),
            },
            Err(status) => Err(status),
        };
        if let Err(status) = processed {
            // Records a loss of leadership. After a brief one that nothing else noticed, the servers whose streams
            // it closed would count as down.
            core.is_leader();
            tracing::info!(reason = status.message(), "heartbeat stream closed");
            // The command stream may already be closed.
            let _ = failures.try_send(status);
            return;
        }
    }
}

/// The stream of commands to a volume server. It ends when `process_reports` fails or the master shuts down.
pub(super) fn command_stream(
    core: &MasterCore,
    commands: mpsc::Receiver<ServerCommand>,
    failed: mpsc::Receiver<Status>,
) -> impl futures::Stream<Item = Result<v1::HeartbeatCommand, Status>> + Send + use<> {
    let lease_key = Bytes::copy_from_slice(&core.key.public().current);
    let group_id = core.group.status().group_id.map(|id| id.0).or(core.standalone_id.get().copied());
    let group_id = group_id.map(|id| Bytes::copy_from_slice(&id.to_be_bytes()));
    let parts = (commands, Some(failed), core.closing.subscribe());
    futures::stream::unfold(parts, move |(mut commands, failed, mut closing)| {
        let (lease_key, group_id) = (lease_key.clone(), group_id.clone().unwrap_or_default());
        async move {
            let mut failed = failed?;
            let next = tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return None,
                status = failed.recv() => Err(status),
                server_command = commands.recv() => Ok(server_command),
            };
            match next {
                Ok(Some(server_command)) => {
                    let command =
                        v1::HeartbeatCommand { group_id, ..encode_command(server_command, lease_key) };
                    Some((Ok(command), (commands, Some(failed), closing)))
                }
                // `process_reports` has ended, either with an error or because the server closed its side.
                Ok(None) => {
                    let status = failed.recv().await?;
                    Some((Err(status), (commands, None, closing)))
                }
                Err(status) => status.map(|status| (Err(status), (commands, None, closing))),
            }
        }
    })
}

/// Streams map changes after version `from`, and the dead servers, while this master is the leader.
pub(super) fn changes(
    core: Arc<MasterCore>,
    from: u64,
) -> impl futures::Stream<Item = Result<v1::VolumeMapReply, Status>> + Send {
    let (version, closing) = (core.shared.version.clone(), core.closing.subscribe());
    let mut dead = core.dead_servers.subscribe();
    // The first message also tells the watcher a version from which it can resume.
    dead.mark_changed();
    let parts = (core, version, closing, dead, from);
    futures::stream::unfold(parts, |(core, mut version, mut closing, mut dead, mut from)| async move {
        let mut leading = core.group.leading();
        loop {
            let has_new_dead = tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return None,
                _ = leading.wait_for(Option::is_none) => return None,
                Ok(()) = dead.changed() => true,
                reached = version.wait_for(|version| *version > from) => reached.map(|_| false).ok()?,
            };
            let dead_servers = has_new_dead.then(|| v1::DeadServers {
                nodes: dead.borrow_and_update().iter().map(|node| node.to_wire()).collect(),
            });
            let page = core.changes(from);
            // Advance even if the page is empty, or the loop would see the same change forever.
            from = page.version;
            if has_new_dead || !page.volumes.is_empty() {
                let reply = v1::VolumeMapReply { dead_servers, ..encode_page(page) };
                return Some((Ok(reply), (core, version, closing, dead, from)));
            }
        }
    })
}
