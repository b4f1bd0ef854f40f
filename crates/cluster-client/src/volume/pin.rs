//! Has volume servers keep promoted copies of needles.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::tiers::PinOutcome;

use super::VolumeClient;
use crate::addresses::ReplicaAddresses;
use crate::grpc;

impl VolumeClient {
    /// Pins distinct needles on every live replica, because any of them may serve a read. Returns the worst outcome
    /// of each needle, which is never `Pending`.
    pub async fn pin(
        &self,
        addresses: &ReplicaAddresses,
        volume: VolumeId,
        names: &[(NeedleKey, Cookie)],
        duration: Duration,
    ) -> Result<BTreeMap<(NeedleKey, Cookie), PinOutcome>, Failure> {
        let (live, _) = addresses.split_by_liveness();
        let initial = if live.is_empty() { PinOutcome::Unreadable } else { PinOutcome::Pinned };
        let mut worst: BTreeMap<_, _> = names.iter().map(|name| (*name, initial)).collect();
        // One at a time, because the directories of one process share a cache.
        for address in live {
            let server = self.peers.volume(address)?;
            let mut pending = names.to_vec();
            while !pending.is_empty() {
                let asked = std::mem::take(&mut pending);
                let outcomes = grpc::volume::pin(&server, volume, &asked, duration).await?;
                for (name, outcome) in asked.iter().zip(outcomes) {
                    if outcome == PinOutcome::Pending {
                        pending.push(*name);
                    } else if let Some(worst) = worst.get_mut(name) {
                        *worst = outcome.max(*worst);
                    }
                }
                if pending.len() == asked.len() {
                    let text =
                        format!("volume server {address} promoted nothing of volume {volume}; see its log");
                    return Err(Failure::new(ErrorCode::Internal, text));
                }
            }
        }
        Ok(worst)
    }
}
