//! Verifies a snapshot's rows on both sides of a transfer. The transfer's own checksums show only that the
//! bytes arrived as the sender read them.

use std::sync::Arc;

use super::ReceivedSnapshot;
use crate::integrity::{Health, Speed};
use crate::limits::RAFT_SNAPSHOT_KEEPALIVE;
use crate::machine::StateError;
use crate::snapshot::SnapshotDir;
use crate::transport::TransportError;

/// If the snapshot is corrupt, also has this member replace it or find its state damaged.
pub(crate) async fn verify_outgoing(
    health: &Arc<Health>,
    snapshot: &SnapshotDir,
) -> Result<(), TransportError> {
    let snapshot = snapshot.clone();
    let verified = health.run(Speed::Full, move |health, pace| health.verify(&snapshot.state_dir(), pace));
    verified.await.map_err(|error| {
        if let StateError::Corrupt(_) = error {
            health.suspect_snapshot.notify_one();
        }
        TransportError::Unreachable(format!(
            "the snapshot to send failed its verification: {}",
            error.describe()
        ))
    })
}

/// Calls `keepalive` meanwhile, so that the sender does not consider the transfer stalled.
pub(crate) async fn verify_incoming(
    health: &Arc<Health>,
    received: &ReceivedSnapshot,
    keepalive: impl Fn(),
) -> Result<(), TransportError> {
    let dir = received.dir.clone();
    let verified = health.run(Speed::Full, move |health, pace| health.verify(dir.path(), pace));
    tokio::pin!(verified);
    loop {
        let Ok(verified) = tokio::time::timeout(RAFT_SNAPSHOT_KEEPALIVE, &mut verified).await else {
            keepalive();
            continue;
        };
        return verified.map_err(|error| {
            let error = error.describe();
            tracing::warn!(group = health.group, error, "received snapshot rejected");
            TransportError::Unreachable(format!("the received snapshot failed its verification: {error}"))
        });
    }
}
