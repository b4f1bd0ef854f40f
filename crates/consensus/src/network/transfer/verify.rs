//! Verifies a snapshot's rows on both sides of a transfer. The transfer's own checksums show only that the
//! bytes arrived as the sender read them.

use std::sync::Arc;

use hay_common::clock::Clock;

use super::ReceivedSnapshot;
use crate::limits::{RAFT_SNAPSHOT_KEEPALIVE, SNAPSHOT_VERIFIED_FOR};
use crate::machine::StateError;
use crate::storage::files::Speed;
use crate::storage::health::Health;
use crate::storage::snapshot::SnapshotDir;
use crate::transport::TransportError;

/// If the snapshot is corrupt, also has this member replace it or find its state damaged. A success is
/// remembered for a while, because a transfer that fails is retried at once.
pub(crate) async fn verify_outgoing(
    health: &Arc<Health>,
    snapshot: &SnapshotDir,
    clock: &dyn Clock,
) -> Result<(), TransportError> {
    let verified_at = match snapshot {
        SnapshotDir::Published(published) => Some(&published.verified_at),
        SnapshotDir::Incoming(_) => None,
    };
    let last = verified_at.and_then(|at| *at.lock());
    if last.is_some_and(|last| clock.monotonic().saturating_sub(last) < SNAPSHOT_VERIFIED_FOR) {
        return Ok(());
    }
    let snapshot = snapshot.clone();
    let verified =
        health.run(Speed::Full, move |health, pace| health.verify_cached(&snapshot.state_dir(), pace));
    verified.await.map_err(|error| {
        if let StateError::Corrupt(_) = error {
            health.suspect_snapshot.notify_one();
        }
        TransportError::Unreachable(format!(
            "the snapshot to send failed its verification: {}",
            error.describe()
        ))
    })?;
    if let Some(at) = verified_at {
        *at.lock() = Some(clock.monotonic());
    }
    Ok(())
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
