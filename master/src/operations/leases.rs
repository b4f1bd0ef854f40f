//! Grants write leases.

use std::sync::atomic::Ordering;

use hay_common::ids::VolumeId;
use hay_common::limits::VOLUMES_AVOIDED_MAX;
use hay_rpc::lease::LeaseToken;

use crate::core::MasterCore;
use crate::error::LeaseError;
use crate::info::WriteLease;
use crate::limits::{LEASE_GRANT_WAIT, WRITE_LEASE_TTL};
use crate::plan::{Selection, Shortage, covers_all_size_classes, select_with_fallback, shortage};

impl MasterCore {
    /// Issues a write lease: a short list of writable volumes with a signed token. Excludes the volumes in
    /// `avoid`, which the caller failed to write to. If that leaves a size class without a volume, waits
    /// briefly for new ones to be created.
    ///
    /// # Errors
    /// See [`LeaseError`]. A lease that covers only one class is not an error.
    pub async fn lease_write(&self, avoid: &[VolumeId]) -> Result<WriteLease, LeaseError> {
        if avoid.len() > VOLUMES_AVOIDED_MAX {
            return Err(LeaseError::TooMany(avoid.len()));
        }
        let lease_rotation = self.lease_rotation.fetch_add(1, Ordering::Relaxed);
        let mut events = self.events.subscribe();
        let mut leading = self.group.leading();
        let waited = tokio::time::timeout(LEASE_GRANT_WAIT, async {
            let mut has_recorded_avoided = false;
            loop {
                // The end of the leadership can be published after the shutdown has returned.
                if *self.closing.borrow() || !self.is_leader() {
                    return Err(LeaseError::NotLeader);
                }
                events.mark_unchanged();
                leading.mark_unchanged();
                let volumes = self.leasable_volumes(avoid, lease_rotation);
                if covers_all_size_classes(&volumes.volumes) {
                    return Ok(volumes);
                }
                if !std::mem::replace(&mut has_recorded_avoided, true) {
                    self.avoid_volumes(avoid);
                }
                tokio::select! {
                    // Cannot fail, because the sender lives as long as `self`.
                    _ = events.changed() => {}
                    changed = leading.changed() => if changed.is_err() { return Err(LeaseError::NotLeader) },
                }
            }
        });
        let volumes = match waited.await {
            Ok(volumes) => volumes?,
            Err(_) => self.leasable_volumes(avoid, lease_rotation),
        };
        // Leadership may have changed during the wait, which would make the selection stale.
        if !self.is_leader() {
            return Err(LeaseError::NotLeader);
        }
        let shortfall = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            shortage(&self.view(&state, &live), &volumes.volumes)
        };
        // With a lease for only one size class, writers of the other would not learn that the disks are full.
        let fails_request = |shortfall: &Shortage| {
            volumes.volumes.is_empty() || matches!(shortfall, Shortage::NoSpace { .. })
        };
        if let Some(shortfall) = shortfall.filter(fails_request) {
            return Err(LeaseError::NoWritableVolume(shortfall));
        }
        Ok(self.grant(volumes))
    }

    fn leasable_volumes(&self, avoid: &[VolumeId], lease_rotation: usize) -> Selection {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        select_with_fallback(&self.view(&state, &live), avoid, lease_rotation)
    }

    /// Temporarily stops counting the volumes in `avoid` as ready, so that replacements are created.
    fn avoid_volumes(&self, avoid: &[VolumeId]) {
        let now = self.clock.monotonic();
        let known: Vec<VolumeId> = {
            let state = self.shared.state.read();
            avoid.iter().copied().filter(|id| state.volumes.contains_key(id)).collect()
        };
        {
            let mut live = self.live.lock();
            known.iter().for_each(|id| live.avoid(*id, now));
        }
        if !known.is_empty() {
            self.notify();
        }
    }

    fn grant(&self, Selection { volumes, fallback, demoting, is_even }: Selection) -> WriteLease {
        let ttl_ms = u64::try_from(WRITE_LEASE_TTL.as_millis()).unwrap_or(u64::MAX);
        let token = LeaseToken {
            cluster: self.key.cluster(),
            volumes: volumes.iter().chain(&fallback).map(|leased| (leased.volume, leased.epoch)).collect(),
            expires_ms: self.clock.wall_ms().saturating_add(ttl_ms),
        };
        metrics::counter!("hay_master_leases_total").increment(1);
        WriteLease {
            token: token.sign(&self.key),
            volumes,
            ttl: WRITE_LEASE_TTL,
            fallback,
            demoting,
            is_even,
        }
    }
}
