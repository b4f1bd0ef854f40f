//! Chooses the buffers that give up their memory for a waiter.
//!
//! An upload can be evicted if its client has sent under 64 KiB/s over 5 seconds, or has been idle for a second.
//! Faster eviction would cut off legitimate clients. Giving memory first to clients whose data is waiting in the
//! socket does not help, because stalled clients have some too.
//!
//! A gateway without `--spill-dir`, or whose disk is full, cannot spill. It then fails a slow upload of the tenant that
//! holds most, and keeps one 8 MiB buffer for tenants that hold none. Within a tenant, slow uploads can then delay fast
//! ones.

use std::time::Duration;

use super::{Changes, Holder, HolderId, Ledger, Pool, SpillLimits, Tenant};

/// How long a waiter is first in line before an upload of a richer tenant is evicted for it. Chunks that are being
/// stored usually free their memory sooner.
const EVICTION_PATIENCE: Duration = Duration::from_millis(200);
/// How long a slot is then kept for tenants that hold none, so that not each of their uploads evicts another.
const SLOT_RESERVATION_TIME: Duration = Duration::from_secs(60);

impl Ledger {
    /// Tries to reclaim memory for the waiter whose turn it is. Returns true if some was freed immediately.
    pub(super) fn reclaim(&mut self, is_small: bool, now: Duration, changes: &mut Changes) -> bool {
        let pools: &'static [Pool] = if is_small { &[Pool::Small] } else { &[Pool::Growing, Pool::Slot] };
        let Some((id, waited)) = self.queue(is_small).blocked(now) else { return false };
        let Some(waiter) = self.holders.get(&id).map(|holder| holder.tenant) else { return false };
        if !is_small && self.vacate_idle_slot(now) {
            return true;
        }
        if !self.may_spill(now) {
            let Some(id) = self.choose_for_eviction(now, pools, waiter, waited) else { return false };
            self.release(id);
            changes.evicted.push(id);
            return true;
        }
        // One spill per waiter is enough. It frees memory soon, and then the next one starts.
        let concurrency = self.limits.spill.concurrency.min(self.queue(is_small).len());
        while self.pending_spills.len() < concurrency && self.may_spill(now) {
            let Some(id) = self.choose_for_spill(now, pools, waiter) else { break };
            self.update(id, |h| h.spilling_since = Some(now));
            changes.to_spill.push(id);
        }
        false
    }

    pub(crate) fn may_spill(&self, now: Duration) -> bool {
        let SpillLimits { bytes, buffer_max, .. } = self.limits.spill;
        bytes > 0
            && now >= self.spill_suspended_until
            && self.spill_used + buffer_max <= bytes
            && !self.is_stuck(now)
    }

    /// Whether a spill has been pending too long to wait for. No further spills start then: a hung disk would
    /// end up holding every buffer, whereas eviction frees them.
    fn is_stuck(&self, now: Duration) -> bool {
        self.pending_spills
            .first()
            .is_some_and(|(since, _)| now.saturating_sub(*since) >= self.limits.spill.stuck_after)
    }

    fn choose_for_spill(&self, now: Duration, pools: &'static [Pool], waiter: Tenant) -> Option<HolderId> {
        let idle_cutoff = now.checked_sub(self.limits.spill_after_idle);
        let is_preferred = |id: &HolderId| {
            let holder = self.holders.get(id);
            holder.is_some_and(|h| h.pool == Pool::Slot || h.bytes >= self.limits.spill.preferred_min)
        };
        // A steady sender is never idle for long, but can take minutes to fill a chunk.
        let mut candidates = (self.idle.reclaimable(pools, idle_cutoff))
            .chain(self.waiting_for_client(pools, |h| h.is_lagging || self.is_richer(h, waiter)));
        let first = candidates.next()?;
        Some(if is_preferred(&first) { first } else { candidates.find(is_preferred).unwrap_or(first) })
    }

    /// An eviction fails an upload, so no tenant that holds less than the waiter's suffers one.
    fn choose_for_eviction(
        &mut self,
        now: Duration,
        pools: &'static [Pool],
        waiter: Tenant,
        waited: Duration,
    ) -> Option<HolderId> {
        let is_exposed = |id: &HolderId| {
            self.holders.get(id).is_some_and(|h| self.held_bytes(h.tenant) >= self.held_bytes(waiter))
        };
        let idle_cutoff = now.checked_sub(self.limits.evict_after_idle);
        let stalled = self.idle.reclaimable(pools, idle_cutoff).find(is_exposed);
        if stalled.is_some() || waited < EVICTION_PATIENCE {
            return stalled;
        }
        let rank =
            |id: &HolderId| self.holders.get(id).map(|h| (h.pool == Pool::Slot, self.held_bytes(h.tenant)));
        let id =
            self.waiting_for_client(pools, |h| h.is_lagging && self.is_richer(h, waiter)).max_by_key(rank)?;
        self.slot_reserved_until = Some(now + SLOT_RESERVATION_TIME);
        Some(id)
    }

    /// Returns the buffers that are waiting for their clients, however briefly, and that satisfy `select`.
    fn waiting_for_client(
        &self,
        pools: &'static [Pool],
        select: impl Fn(&Holder) -> bool,
    ) -> impl Iterator<Item = HolderId> {
        let idle = pools.iter().rev().flat_map(|pool| self.idle.idle_in(*pool, Duration::MAX));
        idle.filter(move |id| self.holders.get(id).is_some_and(&select))
    }

    /// Whether the holder's tenant would hold more than the waiter's even without this buffer.
    fn is_richer(&self, holder: &Holder, waiter: Tenant) -> bool {
        self.held_bytes(holder.tenant) - self.charge(holder).bytes > self.held_bytes(waiter)
    }

    /// Moves one idle body from its slot to the growing pool.
    fn vacate_idle_slot(&mut self, now: Duration) -> bool {
        let Some(idle_cutoff) = now.checked_sub(self.limits.spill_after_idle) else { return false };
        let free = self.limits.growing_bytes.saturating_sub(self.growing_used);
        let fits = |id: &HolderId| self.holders.get(id).is_some_and(|h| h.bytes <= free);
        let Some(id) = self.idle.idle_in(Pool::Slot, idle_cutoff).find(fits) else { return false };
        self.update(id, |h| h.pool = Pool::Growing);
        true
    }
}
