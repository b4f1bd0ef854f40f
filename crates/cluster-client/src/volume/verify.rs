//! Has the replicas of a needle verify it, without transferring its data.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::error::Failure;
use hay_rpc::Phase;

use super::{NeedleRange, VolumeClient};
use crate::addresses::ReplicaAddresses;
use crate::grpc;
use crate::limits::{SLOW_READ_PENALTY_TIME, VERIFY_STRAGGLER_WAIT};

/// What the replicas that have answered say about a needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// At least one has answered, and all of them could read it.
    Intact,
    /// Some could read it, and some could not.
    Degraded,
    /// None has read it.
    Unreadable,
}

impl VolumeClient {
    /// Asks all responsive replicas at once. This does not count as a read for tiering, and no cache of the hot tier
    /// answers it.
    pub async fn verify(&self, addresses: &ReplicaAddresses, range: NeedleRange) -> Verdict {
        let _waiting = Phase::Volumes.enter();
        let mut unanswered = self.replicas_to_verify(addresses, range);
        let mut calls = FuturesUnordered::new();
        for &address in &unanswered {
            calls.push(async move { (address, self.verify_on(address, range).await) });
        }
        let (mut has_intact, mut has_fault) = (false, false);
        loop {
            let answer = match has_intact {
                true => tokio::time::timeout(VERIFY_STRAGGLER_WAIT, calls.next()).await.ok().flatten(),
                false => calls.next().await,
            };
            let Some((address, answer)) = answer else { break };
            unanswered.retain(|other| *other != address);
            match answer {
                Ok(None) => has_intact = true,
                Ok(Some(fault)) => {
                    tracing::warn!(volume = %range.volume, address, reason = fault.message, "replica failed verification");
                    has_fault = true;
                }
                // The masters replace a server that stays away.
                Err(_) => {}
            }
        }
        for slow in unanswered {
            self.peers.avoid_for(slow, SLOW_READ_PENALTY_TIME);
        }
        match (has_intact, has_fault) {
            (true, false) => Verdict::Intact,
            (true, true) => Verdict::Degraded,
            (false, _) => Verdict::Unreadable,
        }
    }

    /// Omits the servers that are dead or have just failed, unless no other is left.
    fn replicas_to_verify<'a>(&self, addresses: &'a ReplicaAddresses, range: NeedleRange) -> Vec<&'a str> {
        let (live, _) = addresses.split_by_liveness();
        let responsive = live.iter().filter(|address| !self.peers.is_avoided(address)).count();
        // The members of a cold volume all read the same object.
        let count = if addresses.is_cold() { 1 } else { responsive.max(1) };
        self.peers.order(addresses, range.key).into_iter().take(count).map(String::as_str).collect()
    }

    async fn verify_on(&self, address: &str, range: NeedleRange) -> Result<Option<Failure>, Failure> {
        let answer = grpc::volume::verify(&self.peers.volume(address)?, range).await;
        self.record_outcome(address, answer)
    }
}
