//! Allocation policy for upload memory. Does no I/O.
//!
//! There are three pools, each with its own limit:
//!
//! - **small**: the first `small_buffer_max` bytes of any body. Short bodies never leave it.
//! - **growing**: buffers that have outgrown the small pool, allocated as data arrives.
//! - **slots**: used when the growing pool is full. A slot fits a whole chunk, so its holder needs no more
//!   memory to finish, and partial chunks cannot deadlock.
//!
//! Free memory goes to the waiting tenant that holds least. While a body waits, others are *spilled*: their data
//! moves to a file without loss, and their memory is released. That applies to a buffer whose client is briefly
//! idle or slow, and to one whose tenant holds more than the waiter's. Only a few spills run at once.
//!
//! Spilling can be unavailable: not configured, out of space, after a failed write, or while a write has been
//! pending for `stuck_after`. An idle body in a slot moves back to the growing pool if it fits. As a
//! last resort, a buffer is evicted: first one that only trickles, which is never idle for long and could
//! hold its memory forever, then the one idle longest beyond `evict_after_idle`, and then a slow one of a tenant
//! that holds more than the waiter's. A *complete* buffer, which holds a chunk that is being stored, is never
//! spilled or evicted, because it will be released anyway.

mod idle;
mod queue;
mod reclaim;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use hay_common::ids::TenantId;

use idle::IdleIndex;
use queue::WaitQueue;

/// `None` stands for the gateway itself and for unidentified callers.
pub(crate) type Tenant = Option<TenantId>;

/// Pool sizes, in bytes unless stated otherwise, and timeouts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LedgerLimits {
    /// Total size of the small pool.
    pub(crate) small_bytes: usize,
    /// Maximum size of one small buffer.
    pub(crate) small_buffer_max: usize,
    /// Total size of the growing pool.
    pub(crate) growing_bytes: usize,
    /// Number of slots.
    pub(crate) slots: usize,
    /// While others wait, a buffer idle for this long may be spilled or lose its slot.
    pub(crate) spill_after_idle: Duration,
    /// While others wait and spilling is unavailable, a buffer idle for this long may be evicted.
    pub(crate) evict_after_idle: Duration,
    /// Maximum time that a body waits for memory, since the current holders may be slow.
    pub(crate) wait_max: Duration,
    /// Limits on spilling.
    pub(crate) spill: SpillLimits,
}

/// Limits on spilling to disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpillLimits {
    /// Total bytes in spill files. 0 disables spilling.
    pub(crate) bytes: usize,
    /// Maximum concurrent spills.
    pub(crate) concurrency: usize,
    /// A smaller buffer is spilled only if it holds a slot or there is no better candidate.
    pub(crate) preferred_min: usize,
    /// Maximum buffer size. No spill starts unless this much of `bytes` is left.
    pub(crate) buffer_max: usize,
    /// How long spilling is suspended after a failed write.
    pub(crate) pause: Duration,
    /// A spill pending for this long makes spilling unavailable.
    pub(crate) stuck_after: Duration,
}

/// Identifies a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct HolderId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    Small,
    Growing,
    Slot,
}

/// The account of one buffer.
#[derive(Debug, Clone, Copy)]
struct Holder {
    tenant: Tenant,
    pool: Pool,
    bytes: usize,
    /// The size that it is waiting to grow to.
    requested: Option<usize>,
    idle_since: Option<Duration>,
    /// When its client fell below the minimum rate under memory pressure.
    slow_since: Option<Duration>,
    /// Whether its client takes seconds to fill a chunk. That is a reason to spill it, but not to evict it.
    is_lagging: bool,
    is_complete: bool,
    /// When it was chosen for a spill that has not finished yet.
    spilling_since: Option<Duration>,
    /// Bytes in its spill file.
    spilled_bytes: usize,
}

impl Holder {
    /// Since when its memory has been reclaimable, or `None` if it is not.
    fn reclaimable_since(&self) -> Option<Duration> {
        // A buffer that is waiting for memory is not idle, because the delay is the gateway's.
        let reclaimable =
            !self.is_complete && self.spilling_since.is_none() && self.bytes > 0 && self.requested.is_none();
        self.idle_since.filter(|_| reclaimable)
    }

    /// Its charge against the spill limit: bytes already spilled and about to be.
    fn spill_charge(&self) -> usize {
        self.spilled_bytes + if self.spilling_since.is_some() { self.bytes } else { 0 }
    }
}

/// What a buffer or a tenant holds. A slot counts as a whole chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Holding {
    bytes: usize,
    slots: usize,
}

/// The buffers affected by a call to `rebalance`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Buffers whose pending request was granted.
    pub(crate) granted: Vec<HolderId>,
    /// Buffers that were evicted.
    pub(crate) evicted: Vec<HolderId>,
    /// Buffers that must spill, unless their client resumes first.
    pub(crate) to_spill: Vec<HolderId>,
}

/// The accounts of all upload buffers.
#[derive(Debug)]
pub(crate) struct Ledger {
    limits: LedgerLimits,
    small_used: usize,
    growing_used: usize,
    slots_used: usize,
    spill_used: usize,
    /// The few pending spills, ordered by start time.
    pending_spills: BTreeSet<(Duration, HolderId)>,
    /// Spilling is suspended until this time.
    spill_suspended_until: Duration,
    holders: HashMap<HolderId, Holder>,
    /// Only tenants that hold memory have an entry.
    holdings: HashMap<Tenant, Holding>,
    /// Until then, the last free slot is kept for tenants that hold none.
    slot_reserved_until: Option<Duration>,
    idle: IdleIndex,
    /// Each waiter is in exactly one of the two queues, and nothing else is. A stale entry would block all
    /// later ones.
    small_queue: WaitQueue,
    large_queue: WaitQueue,
    next_id: u64,
}

impl Ledger {
    /// Creates an empty ledger.
    pub(crate) fn new(limits: LedgerLimits) -> Self {
        Self {
            limits,
            small_used: 0,
            growing_used: 0,
            slots_used: 0,
            spill_used: 0,
            pending_spills: BTreeSet::new(),
            spill_suspended_until: Duration::ZERO,
            holders: HashMap::new(),
            idle: IdleIndex::default(),
            holdings: HashMap::new(),
            slot_reserved_until: None,
            small_queue: WaitQueue::default(),
            large_queue: WaitQueue::default(),
            next_id: 0,
        }
    }

    /// Registers an empty buffer.
    pub(crate) fn register(&mut self, tenant: Tenant) -> HolderId {
        let id = HolderId(self.next_id);
        self.next_id += 1;
        let holder = Holder {
            tenant,
            is_lagging: false,
            pool: Pool::Small,
            bytes: 0,
            requested: None,
            idle_since: None,
            slow_since: None,
            is_complete: false,
            spilling_since: None,
            spilled_bytes: 0,
        };
        self.holders.insert(id, holder);
        id
    }

    /// Modifies a holder. All changes go through here, so that the totals and the idle index stay consistent.
    fn update(&mut self, id: HolderId, change: impl FnOnce(&mut Holder)) {
        let Some(mut holder) = self.holders.get(&id).copied() else { return };
        self.subtract_from_totals(id, &holder);
        let before = self.charge(&holder);
        change(&mut holder);
        self.change_holding(holder.tenant, before, self.charge(&holder));
        match holder.pool {
            Pool::Small => self.small_used += holder.bytes,
            Pool::Growing => self.growing_used += holder.bytes,
            Pool::Slot => self.slots_used += 1,
        }
        self.spill_used += holder.spill_charge();
        self.pending_spills.extend(holder.spilling_since.map(|since| (since, id)));
        self.idle.insert(id, &holder);
        self.holders.insert(id, holder);
    }

    fn charge(&self, holder: &Holder) -> Holding {
        match holder.pool {
            Pool::Slot => Holding { bytes: holder.bytes.max(self.limits.spill.buffer_max), slots: 1 },
            Pool::Small | Pool::Growing => Holding { bytes: holder.bytes, slots: 0 },
        }
    }

    fn change_holding(&mut self, tenant: Tenant, before: Holding, after: Holding) {
        if before == after {
            return;
        }
        let total = self.holdings.entry(tenant).or_default();
        total.bytes = total.bytes - before.bytes + after.bytes;
        total.slots = total.slots - before.slots + after.slots;
        if *total == Holding::default() {
            self.holdings.remove(&tenant);
        }
    }

    fn held_bytes(&self, tenant: Tenant) -> usize {
        self.holdings.get(&tenant).map_or(0, |holding| holding.bytes)
    }

    fn queue(&self, is_small: bool) -> &WaitQueue {
        if is_small { &self.small_queue } else { &self.large_queue }
    }

    fn queue_mut(&mut self, is_small: bool) -> &mut WaitQueue {
        if is_small { &mut self.small_queue } else { &mut self.large_queue }
    }

    fn subtract_from_totals(&mut self, id: HolderId, holder: &Holder) {
        match holder.pool {
            Pool::Small => self.small_used -= holder.bytes,
            Pool::Growing => self.growing_used -= holder.bytes,
            Pool::Slot => self.slots_used -= 1,
        }
        self.spill_used -= holder.spill_charge();
        if let Some(since) = holder.spilling_since {
            self.pending_spills.remove(&(since, id));
        }
        self.idle.remove(id, holder);
    }

    /// Requests a total buffer size of `to` bytes. Returns true if granted. Otherwise the request is queued,
    /// and a later [`Changes`] reports the result. A repeated request goes to the back of the queue.
    pub(crate) fn grow(&mut self, id: HolderId, to: usize) -> bool {
        self.cancel_request(id);
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let has_enough = to <= holder.bytes;
        self.update(id, |h| {
            (h.idle_since, h.spilling_since) = (None, None);
            h.requested = (!has_enough).then_some(to);
        });
        if has_enough {
            return true;
        }
        let is_small = to <= self.limits.small_buffer_max && holder.pool == Pool::Small;
        // Requests do not overtake waiters, except that a slot already covers a whole chunk.
        if (self.queue(is_small).is_empty() || holder.pool == Pool::Slot) && self.try_grant(id) {
            return true;
        }
        self.queue_mut(is_small).push(holder.tenant, id);
        false
    }

    /// Cancels a pending request. The buffer keeps its current memory.
    pub(crate) fn cancel_request(&mut self, id: HolderId) {
        if let Some(tenant) = self.holders.get(&id).filter(|h| h.requested.is_some()).map(|h| h.tenant) {
            self.update(id, |h| h.requested = None);
            self.small_queue.remove(tenant, id);
            self.large_queue.remove(tenant, id);
        }
    }

    /// Grows a buffer to `to` bytes only if that takes nothing from waiters. Returns true if granted.
    pub(crate) fn try_grow(&mut self, id: HolderId, to: usize) -> bool {
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let is_allowed = holder.pool == Pool::Slot || self.large_queue.is_empty();
        let Some(pool) = is_allowed.then(|| self.pool_for(&holder, to)).flatten() else { return false };
        self.update(id, |h| (h.pool, h.bytes) = (pool, to.max(h.bytes)));
        true
    }

    /// Whether a buffer may take `bytes` although it needs fewer: it has a slot, or no body is waiting and half
    /// of the growing pool stays free.
    pub(crate) fn can_round_up(&self, id: HolderId, bytes: usize) -> bool {
        let Some(holder) = self.holders.get(&id) else { return false };
        let own_bytes = if holder.pool == Pool::Growing { holder.bytes } else { 0 };
        let is_plentiful = self.growing_used - own_bytes + bytes <= self.limits.growing_bytes / 2;
        holder.pool == Pool::Slot || (is_plentiful && self.large_queue.is_empty())
    }

    /// Grants a holder's pending request, moving it to a pool in which it fits.
    fn try_grant(&mut self, id: HolderId) -> bool {
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let Some(requested) = holder.requested else { return true };
        let Some(target) = self.pool_for(&holder, requested) else { return false };
        self.update(id, |h| (h.pool, h.bytes, h.requested) = (target, requested, None));
        true
    }

    fn pool_for(&self, holder: &Holder, requested: usize) -> Option<Pool> {
        if holder.pool == Pool::Slot {
            return Some(Pool::Slot);
        }
        if holder.pool == Pool::Small && requested <= self.limits.small_buffer_max {
            if self.small_used - holder.bytes + requested <= self.limits.small_bytes {
                return Some(Pool::Small);
            }
            if holder.bytes == 0 {
                return None;
            }
            // Fall through to the other pools: holders of small memory that waited for each other would
            // deadlock.
        }
        let own_bytes = if holder.pool == Pool::Growing { holder.bytes } else { 0 };
        if self.growing_used - own_bytes + requested <= self.limits.growing_bytes {
            return Some(Pool::Growing);
        }
        let has_slot = || self.holdings.get(&holder.tenant).is_some_and(|holding| holding.slots > 0);
        let reserved_slots = usize::from(self.slot_reserved_until.is_some() && has_slot());
        (self.slots_used + reserved_slots < self.limits.slots).then_some(Pool::Slot)
    }

    /// Records that a buffer is waiting for its client.
    pub(crate) fn mark_idle(&mut self, id: HolderId, now: Duration) {
        self.update(id, |h| _ = h.idle_since.get_or_insert(now));
    }

    /// Records that data arrived, which cancels a pending spill. `is_slow` means below the minimum rate under
    /// memory pressure.
    pub(crate) fn mark_active(&mut self, id: HolderId, is_slow: bool, now: Duration) {
        self.update(id, |h| {
            (h.idle_since, h.spilling_since) = (None, None);
            h.slow_since = is_slow.then(|| h.slow_since.unwrap_or(now));
        });
    }

    /// Records whether the client is too slow to fill a chunk soon.
    pub(crate) fn set_lagging(&mut self, id: HolderId, is_lagging: bool) {
        self.update(id, |h| h.is_lagging = is_lagging);
    }

    /// Records a finished spill: the buffer is empty, and its file has grown by `bytes`.
    pub(crate) fn record_spill(&mut self, id: HolderId, bytes: usize) {
        self.update(id, |h| {
            (h.pool, h.bytes, h.spilling_since) = (Pool::Small, 0, None);
            h.spilled_bytes += bytes;
        });
    }

    /// Records a failed spill. The next would probably fail too, so spilling is suspended for a while.
    pub(crate) fn spill_failed(&mut self, id: HolderId, now: Duration) {
        self.update(id, |h| h.spilling_since = None);
        self.spill_suspended_until = now + self.limits.spill.pause;
    }

    /// Records that a buffer's spilled data is back in memory and its file is gone.
    pub(crate) fn spill_restored(&mut self, id: HolderId) {
        self.update(id, |h| h.spilled_bytes = 0);
    }

    /// Marks a buffer as a complete chunk, which is never spilled or evicted.
    pub(crate) fn mark_complete(&mut self, id: HolderId) {
        self.update(id, |h| {
            (h.is_complete, h.spilling_since, h.idle_since, h.slow_since) = (true, None, None, None);
        });
    }

    /// Releases a buffer and everything charged to it.
    pub(crate) fn release(&mut self, id: HolderId) {
        self.cancel_request(id);
        if let Some(holder) = self.holders.remove(&id) {
            self.subtract_from_totals(id, &holder);
            self.change_holding(holder.tenant, self.charge(&holder), Holding::default());
        }
    }

    /// Returns the tenant of a waiter that has been first in line for at least `time`.
    pub(crate) fn starved_tenant(&self, now: Duration, time: Duration) -> Option<Tenant> {
        let mut blocked = [true, false].into_iter().filter_map(|is_small| self.queue(is_small).blocked(now));
        let (id, _) = blocked.find(|(_, waited)| *waited >= time)?;
        self.holders.get(&id).map(|holder| holder.tenant)
    }

    /// Whether any request is waiting.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.small_queue.is_empty() || !self.large_queue.is_empty()
    }

    /// Bytes spilled or about to be.
    pub(crate) fn spilled_bytes(&self) -> usize {
        self.spill_used
    }

    /// Grants the requests that fit, and reclaims memory for the first that does not. Call it after every
    /// release, and periodically while there are waiters.
    pub(crate) fn rebalance(&mut self, now: Duration) -> Changes {
        let mut changes = Changes::default();
        self.slot_reserved_until.take_if(|until| *until <= now);
        for is_small in [true, false] {
            self.drain_queue(is_small, now, &mut changes);
            while self.reclaim(is_small, now, &mut changes) {
                self.drain_queue(is_small, now, &mut changes);
            }
        }
        changes
    }

    fn drain_queue(&mut self, is_small: bool, now: Duration, changes: &mut Changes) {
        while let Some((tenant, id)) = self.queue(is_small).next(|tenant| self.held_bytes(tenant)) {
            if !self.try_grant(id) {
                self.queue_mut(is_small).mark_blocked(id, now);
                return;
            }
            self.queue_mut(is_small).remove(tenant, id);
            changes.granted.push(id);
        }
    }

    /// Total bytes in all three pools, counting each slot as its buffer's size.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.holders.values().map(|h| h.bytes).sum()
    }
}

#[cfg(test)]
mod tests;
