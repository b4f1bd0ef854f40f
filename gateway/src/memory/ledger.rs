//! Allocation policy for upload memory. Does no I/O.
//!
//! There are three pools, each with its own limit:
//!
//! - **small**: the first `small_buffer_max` bytes of any body. Short bodies never leave it.
//! - **growing**: buffers that have outgrown the small pool, allocated as data arrives.
//! - **slots**: used when the growing pool is full. A slot fits a whole chunk, so its holder needs no more
//!   memory to finish, and partial chunks cannot deadlock.
//!
//! A body that keeps sending never loses its memory. While another body waits, a buffer whose client is
//! briefly idle or very slow is *spilled*: its data moves to a file without loss, and its memory is released.
//! Only a few spills run at once.
//!
//! Spilling can be unavailable: not configured, out of space, after a failed write, or while a write has been
//! pending for `stuck_after`. An idle body in a slot moves back to the growing pool if it fits. As a
//! last resort, a buffer is evicted: first one that only trickles, which is never idle for long and could
//! hold its memory forever, and then the one idle longest beyond `evict_after_idle`. A *complete* buffer,
//! which holds a chunk that is being stored, is never spilled or evicted, because it will be released anyway.

mod idle;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use idle::IdleIndex;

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
    pool: Pool,
    bytes: usize,
    /// The size that it is waiting to grow to.
    requested: Option<usize>,
    idle_since: Option<Duration>,
    /// When its client fell below the minimum rate under memory pressure.
    slow_since: Option<Duration>,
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
    idle: IdleIndex,
    /// Each waiter is in exactly one of the two queues, and nothing else is. A stale entry would block all
    /// later ones.
    small_queue: VecDeque<HolderId>,
    large_queue: VecDeque<HolderId>,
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
            small_queue: VecDeque::new(),
            large_queue: VecDeque::new(),
            next_id: 0,
        }
    }

    /// Registers an empty buffer.
    pub(crate) fn register(&mut self) -> HolderId {
        let id = HolderId(self.next_id);
        self.next_id += 1;
        let holder = Holder {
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
        change(&mut holder);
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
        let queue_empty = if is_small { self.small_queue.is_empty() } else { self.large_queue.is_empty() };
        if (queue_empty || holder.pool == Pool::Slot) && self.try_grant(id) {
            return true;
        }
        if is_small {
            self.small_queue.push_back(id)
        } else {
            self.large_queue.push_back(id)
        }
        false
    }

    /// Cancels a pending request. The buffer keeps its current memory.
    pub(crate) fn cancel_request(&mut self, id: HolderId) {
        if self.holders.get(&id).is_some_and(|h| h.requested.is_some()) {
            self.update(id, |h| h.requested = None);
            self.small_queue.retain(|q| *q != id);
            self.large_queue.retain(|q| *q != id);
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
        (self.slots_used < self.limits.slots).then_some(Pool::Slot)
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
        }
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
        for is_small in [true, false] {
            self.drain_queue(is_small, &mut changes);
            while self.waiter_count(is_small) > 0 && self.reclaim(is_small, now, &mut changes) {
                self.drain_queue(is_small, &mut changes);
            }
        }
        changes
    }

    fn waiter_count(&self, is_small: bool) -> usize {
        if is_small { self.small_queue.len() } else { self.large_queue.len() }
    }

    fn drain_queue(&mut self, is_small: bool, changes: &mut Changes) {
        loop {
            let queue = if is_small { &self.small_queue } else { &self.large_queue };
            let Some(first) = queue.front().copied() else { return };
            if !self.try_grant(first) {
                return;
            }
            if is_small {
                self.small_queue.pop_front()
            } else {
                self.large_queue.pop_front()
            };
            changes.granted.push(first);
        }
    }

    /// Tries to reclaim memory. Returns true if some was freed immediately.
    fn reclaim(&mut self, is_small: bool, now: Duration, changes: &mut Changes) -> bool {
        let pools: &'static [Pool] = if is_small { &[Pool::Small] } else { &[Pool::Growing, Pool::Slot] };
        if !is_small && self.vacate_idle_slot(now) {
            return true;
        }
        if !self.may_spill(now) {
            return self.evict(now, pools, changes);
        }
        // One spill per waiter is enough. It frees memory soon, and then the next one starts.
        let concurrency = self.limits.spill.concurrency.min(self.waiter_count(is_small));
        while self.pending_spills.len() < concurrency && self.may_spill(now) {
            let Some(id) = self.choose_for_spill(now, pools) else { break };
            self.update(id, |h| h.spilling_since = Some(now));
            changes.to_spill.push(id);
        }
        false
    }

    fn may_spill(&self, now: Duration) -> bool {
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

    fn choose_for_spill(&self, now: Duration, pools: &'static [Pool]) -> Option<HolderId> {
        let idle_cutoff = now.checked_sub(self.limits.spill_after_idle);
        let is_preferred = |id: &HolderId| {
            let holder = self.holders.get(id);
            holder.is_some_and(|h| h.pool == Pool::Slot || h.bytes >= self.limits.spill.preferred_min)
        };
        let mut reclaimable = self.idle.reclaimable(pools, idle_cutoff);
        let first = reclaimable.next()?;
        Some(if is_preferred(&first) { first } else { reclaimable.find(is_preferred).unwrap_or(first) })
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

    /// Evicts one slow or idle buffer.
    fn evict(&mut self, now: Duration, pools: &'static [Pool], changes: &mut Changes) -> bool {
        let idle_cutoff = now.checked_sub(self.limits.evict_after_idle);
        let Some(id) = self.idle.reclaimable(pools, idle_cutoff).next() else { return false };
        self.release(id);
        changes.evicted.push(id);
        true
    }

    /// Total bytes in all three pools, counting each slot as its buffer's size.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.holders.values().map(|h| h.bytes).sum()
    }
}

#[cfg(test)]
mod tests;
