//! Adopts the volumes that have survived the loss of `--dir`, after a restore from the off-site copy.
//!
//! In a cluster an operator does this, because only the operator knows whether all servers have started. Here they all
//! run in this process.

use std::time::Duration;

use hay_common::maintenance::AdoptionMode;
use hay_master::MasterCore;

use crate::tiers::VolumeServers;

/// How long the start waits for the directories to report their volumes.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A failure does not stop the start. The status then asks for `hay cluster adopt-volumes`.
pub(super) async fn adopt(master: &MasterCore, volumes: &VolumeServers) {
    if let Err(error) = try_adopt(master, volumes).await {
        tracing::warn!(%error, "cannot adopt the surviving volumes");
    }
}

async fn try_adopt(master: &MasterCore, volumes: &VolumeServers) -> anyhow::Result<()> {
    let running = volumes.slots().iter().filter(|slot| !slot.has_failed()).count();
    let reported = async {
        // A replica that is reported after its volume's adoption would count as stale.
        while !master
            .adopt_volumes(true, AdoptionMode::Missing)
            .await
            .is_ok_and(|plan| plan.servers >= running)
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(REPORT_TIMEOUT, reported).await.is_err() {
        anyhow::bail!("some directories have not reported their volumes");
    }
    while master.adopt_volumes(true, AdoptionMode::Missing).await?.volumes > 0
        && master.adopt_volumes(false, AdoptionMode::Missing).await?.more
    {}
    Ok(())
}
