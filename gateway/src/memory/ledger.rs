//! Allocation policy for upload memory. Does no I/O.
//!
//! There are three pools, each with its own limit:
//!
//! - **small**: the first `small_each` bytes of any body. Short bodies never leave it.
//! - **open** (the growing pool): buffers that have outgrown the small pool, allocated as data arrives.
//! - **slots**: used when *open* is full. A slot fits a whole chunk, so its holder needs no more memory to
//!   finish, and partial chunks cannot deadlock.
//!
//! A body that keeps sending never loses its memory. While another body waits, a buffer whose client is
//! briefly idle or very slow is *spilled*: its data moves to a file without loss, and its memory is released.
//! Only a few spills run at once.
//!
//! Spilling can be unavailable: not configured, out of space, after a failed write, or while a write has been
//! pending for `pressure_idle`. An idle body in a slot moves back to *open* if it fits. As a last resort, a
//! buffer is evicted: first one that only trickles, which is never idle for long and could hold its memory
//! forever, and then the one idle longest beyond `pressure_idle`. A *sealed* buffer, a complete chunk that is
//! being stored, is never spilled or evicted, because it will be released anyway.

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
    pub(crate) small_each: usize,
    /// Total size of the growing pool.
    pub(crate) open_bytes: usize,
    /// Number of slots.
    pub(crate) slots: usize,
    /// While others wait, a buffer idle for this long may be spilled or lose its slot.
    pub(crate) park_idle: Duration,
    /// While others wait and spilling is unavailable, a buffer idle for this long may be evicted. A spill
    /// pending for this long also makes spilling unavailable.
    pub(crate) pressure_idle: Duration,
    /// Maximum time that a body waits for memory, since the current holders may be slow.
    pub(crate) wait_max: Duration,
    /// Limits on spilling.
    pub(crate) aside: AsideLimits,
}

/// Limits on spilling to disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AsideLimits {
    /// Total bytes in spill files. 0 disables spilling.
    pub(crate) bytes: usize,
    /// Maximum concurrent spills.
    pub(crate) at_once: usize,
    /// A smaller buffer is spilled only if it holds a slot or there is no better candidate.
    pub(crate) worth: usize,
    /// Maximum buffer size. No spill starts unless this much of `bytes` is left.
    pub(crate) each: usize,
    /// How long spilling is suspended after a failed write.
    pub(crate) pause: Duration,
}

/// Identifies a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct HolderId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Small,
    Open,
    Slot,
}

#[derive(Debug, Clone, Copy)]
struct Holder {
    place: Place,
    bytes: usize,
    /// The size that it is waiting to grow to.
    wanted: Option<usize>,
    idle_since: Option<Duration>,
    /// When its client fell below the minimum rate under memory pressure.
    slow_since: Option<Duration>,
    sealed: bool,
    /// When it was chosen for a spill that has not finished yet.
    leaving_since: Option<Duration>,
    /// Bytes in its spill file.
    aside: usize,
}

impl Holder {
    /// Since when its memory has been reclaimable, or `None` if it is not.
    fn takeable_since(&self) -> Option<Duration> {
        // A buffer that is waiting for memory is not idle, because the delay is the gateway's.
        let takeable =
            !self.sealed && self.leaving_since.is_none() && self.bytes > 0 && self.wanted.is_none();
        self.idle_since.filter(|_| takeable)
    }

    /// Its charge against the spill limit: bytes already spilled and about to be.
    fn aside_charge(&self) -> usize {
        self.aside + if self.leaving_since.is_some() { self.bytes } else { 0 }
    }
}

/// The buffers affected by a call to `settle`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Buffers whose pending request was granted.
    pub(crate) granted: Vec<HolderId>,
    /// Buffers that were evicted.
    pub(crate) evicted: Vec<HolderId>,
    /// Buffers that must spill, unless their client resumes first.
    pub(crate) to_set_aside: Vec<HolderId>,
}

/// The accounts of all upload buffers.
#[derive(Debug)]
pub(crate) struct Ledger {
    limits: LedgerLimits,
    small_used: usize,
    open_used: usize,
    slots_used: usize,
    aside_used: usize,
    /// The few pending spills, ordered by start time.
    leaving: BTreeSet<(Duration, HolderId)>,
    /// Spilling is suspended until this time.
    aside_from: Duration,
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
            open_used: 0,
            slots_used: 0,
            aside_used: 0,
            leaving: BTreeSet::new(),
            aside_from: Duration::ZERO,
            holders: HashMap::new(),
            idle: IdleIndex::default(),
            small_queue: VecDeque::new(),
            large_queue: VecDeque::new(),
            next_id: 0,
        }
    }

    /// Registers an empty buffer.
    pub(crate) fn open(&mut self) -> HolderId {
        let id = HolderId(self.next_id);
        self.next_id += 1;
        let holder = Holder {
            place: Place::Small,
            bytes: 0,
            wanted: None,
            idle_since: None,
            slow_since: None,
            sealed: false,
            leaving_since: None,
            aside: 0,
        };
        self.holders.insert(id, holder);
        id
    }

    /// Modifies a holder. All changes go through here, so that the totals and the idle index stay consistent.
    fn change(&mut self, id: HolderId, change: impl FnOnce(&mut Holder)) {
        let Some(mut holder) = self.holders.get(&id).copied() else { return };
        self.discount(id, &holder);
        change(&mut holder);
        match holder.place {
            Place::Small => self.small_used += holder.bytes,
            Place::Open => self.open_used += holder.bytes,
            Place::Slot => self.slots_used += 1,
        }
        self.aside_used += holder.aside_charge();
        self.leaving.extend(holder.leaving_since.map(|since| (since, id)));
        self.idle.insert(id, &holder);
        self.holders.insert(id, holder);
    }

    fn discount(&mut self, id: HolderId, holder: &Holder) {
        match holder.place {
            Place::Small => self.small_used -= holder.bytes,
            Place::Open => self.open_used -= holder.bytes,
            Place::Slot => self.slots_used -= 1,
        }
        self.aside_used -= holder.aside_charge();
        if let Some(since) = holder.leaving_since {
            self.leaving.remove(&(since, id));
        }
        self.idle.remove(id, holder);
    }

    /// Requests a total buffer size of `to` bytes. Returns true if granted. Otherwise the request is queued,
    /// and a later [`Changes`] reports the result. A repeated request goes to the back of the queue.
    pub(crate) fn grow(&mut self, id: HolderId, to: usize) -> bool {
        self.stop_waiting(id);
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let enough = to <= holder.bytes;
        self.change(id, |h| {
            (h.idle_since, h.leaving_since) = (None, None);
            h.wanted = (!enough).then_some(to);
        });
        if enough {
            return true;
        }
        let small = to <= self.limits.small_each && holder.place == Place::Small;
        // Requests do not overtake waiters, except that a slot already covers a whole chunk.
        let queue_empty = if small { self.small_queue.is_empty() } else { self.large_queue.is_empty() };
        if (queue_empty || holder.place == Place::Slot) && self.try_grant(id) {
            return true;
        }
        if small {
            self.small_queue.push_back(id)
        } else {
            self.large_queue.push_back(id)
        }
        false
    }

    /// Cancels a pending request. The buffer keeps its current memory.
    pub(crate) fn stop_waiting(&mut self, id: HolderId) {
        if self.holders.get(&id).is_some_and(|h| h.wanted.is_some()) {
            self.change(id, |h| h.wanted = None);
            self.small_queue.retain(|q| *q != id);
            self.large_queue.retain(|q| *q != id);
        }
    }

    /// Grows a buffer to `to` bytes only if that takes nothing from waiters. Returns true if granted.
    pub(crate) fn grow_now(&mut self, id: HolderId, to: usize) -> bool {
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let may = holder.place == Place::Slot || self.large_queue.is_empty();
        let Some(place) = may.then(|| self.place_for(&holder, to)).flatten() else { return false };
        self.change(id, |h| (h.place, h.bytes) = (place, to.max(h.bytes)));
        true
    }

    /// Grants a holder's pending request, moving it to a pool in which it fits.
    fn try_grant(&mut self, id: HolderId) -> bool {
        let Some(holder) = self.holders.get(&id).copied() else { return false };
        let Some(wanted) = holder.wanted else { return true };
        let Some(target) = self.place_for(&holder, wanted) else { return false };
        self.change(id, |h| (h.place, h.bytes, h.wanted) = (target, wanted, None));
        true
    }

    fn place_for(&self, holder: &Holder, wanted: usize) -> Option<Place> {
        if holder.place == Place::Slot {
            return Some(Place::Slot);
        }
        if holder.place == Place::Small && wanted <= self.limits.small_each {
            if self.small_used - holder.bytes + wanted <= self.limits.small_bytes {
                return Some(Place::Small);
            }
            if holder.bytes == 0 {
                return None;
            }
            // Fall through to the other pools: holders of small memory that waited for each other would
            // deadlock.
        }
        let already = if holder.place == Place::Open { holder.bytes } else { 0 };
        if self.open_used - already + wanted <= self.limits.open_bytes {
            return Some(Place::Open);
        }
        (self.slots_used < self.limits.slots).then_some(Place::Slot)
    }

    /// Records that a buffer is waiting for its client.
    pub(crate) fn idle(&mut self, id: HolderId, now: Duration) {
        self.change(id, |h| _ = h.idle_since.get_or_insert(now));
    }

    /// Records that data arrived, which cancels a pending spill. `is_slow` means below the minimum rate under
    /// memory pressure.
    pub(crate) fn active(&mut self, id: HolderId, is_slow: bool, now: Duration) {
        self.change(id, |h| {
            (h.idle_since, h.leaving_since) = (None, None);
            h.slow_since = is_slow.then(|| h.slow_since.unwrap_or(now));
        });
    }

    /// Records a finished spill: the buffer is empty, and its file has grown by `bytes`.
    pub(crate) fn set_aside(&mut self, id: HolderId, bytes: usize) {
        self.change(id, |h| {
            (h.place, h.bytes, h.leaving_since) = (Place::Small, 0, None);
            h.aside += bytes;
        });
    }

    /// Records a failed spill. The next would probably fail too, so spilling is suspended for a while.
    pub(crate) fn not_set_aside(&mut self, id: HolderId, now: Duration) {
        self.change(id, |h| h.leaving_since = None);
        self.aside_from = now + self.limits.aside.pause;
    }

    /// Records that a buffer's spilled data is back in memory and its file is gone.
    pub(crate) fn taken_back(&mut self, id: HolderId) {
        self.change(id, |h| h.aside = 0);
    }

    /// Marks a buffer as a complete chunk, which is never spilled or evicted.
    pub(crate) fn seal(&mut self, id: HolderId) {
        self.change(id, |h| {
            (h.sealed, h.leaving_since, h.idle_since, h.slow_since) = (true, None, None, None);
        });
    }

    /// Releases a buffer and everything charged to it.
    pub(crate) fn release(&mut self, id: HolderId) {
        self.stop_waiting(id);
        if let Some(holder) = self.holders.remove(&id) {
            self.discount(id, &holder);
        }
    }

    /// Whether any request is waiting.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.small_queue.is_empty() || !self.large_queue.is_empty()
    }

    /// Bytes spilled or about to be.
    pub(crate) fn aside_bytes(&self) -> usize {
        self.aside_used
    }

    /// Grants the requests that fit, and reclaims memory for the first that does not. Call it after every
    /// release, and periodically while there are waiters.
    pub(crate) fn settle(&mut self, now: Duration) -> Changes {
        let mut changes = Changes::default();
        for small in [true, false] {
            self.drain_queue(small, &mut changes);
            while self.waiting(small) > 0 && self.make_room(small, now, &mut changes) {
                self.drain_queue(small, &mut changes);
            }
        }
        changes
    }

    fn waiting(&self, small: bool) -> usize {
        if small { self.small_queue.len() } else { self.large_queue.len() }
    }

    fn drain_queue(&mut self, small: bool, changes: &mut Changes) {
        loop {
            let queue = if small { &self.small_queue } else { &self.large_queue };
            let Some(first) = queue.front().copied() else { return };
            if !self.try_grant(first) {
                return;
            }
            if small {
                self.small_queue.pop_front()
            } else {
                self.large_queue.pop_front()
            };
            changes.granted.push(first);
        }
    }

    /// Tries to reclaim memory. Returns true if some was freed immediately.
    fn make_room(&mut self, small: bool, now: Duration, changes: &mut Changes) -> bool {
        let places: &'static [Place] = if small { &[Place::Small] } else { &[Place::Open, Place::Slot] };
        if !small && self.park(now) {
            return true;
        }
        if !self.may_set_aside(now) {
            return self.evict(now, places, changes);
        }
        // One spill per waiter is enough. It frees memory soon, and then the next one starts.
        let at_once = self.limits.aside.at_once.min(self.waiting(small));
        while self.leaving.len() < at_once && self.may_set_aside(now) {
            let Some(id) = self.choose_for_aside(now, places) else { break };
            self.change(id, |h| h.leaving_since = Some(now));
            changes.to_set_aside.push(id);
        }
        false
    }

    fn may_set_aside(&self, now: Duration) -> bool {
        let AsideLimits { bytes, each, .. } = self.limits.aside;
        bytes > 0 && now >= self.aside_from && self.aside_used + each <= bytes && !self.is_stuck(now)
    }

    /// Whether a spill has been pending too long to wait for. No further spills start then: a hung disk would
    /// end up holding every buffer, whereas eviction frees them.
    fn is_stuck(&self, now: Duration) -> bool {
        self.leaving.first().is_some_and(|(since, _)| now.saturating_sub(*since) >= self.limits.pressure_idle)
    }

    fn choose_for_aside(&self, now: Duration, places: &'static [Place]) -> Option<HolderId> {
        let until = now.checked_sub(self.limits.park_idle);
        let is_worth = |id: &HolderId| {
            let holder = self.holders.get(id);
            holder.is_some_and(|h| h.place == Place::Slot || h.bytes >= self.limits.aside.worth)
        };
        let mut takeable = self.idle.takeable(places, until);
        let first = takeable.next()?;
        Some(if is_worth(&first) { first } else { takeable.find(is_worth).unwrap_or(first) })
    }

    /// Moves one idle body from its slot to the growing pool.
    fn park(&mut self, now: Duration) -> bool {
        let Some(until) = now.checked_sub(self.limits.park_idle) else { return false };
        let room = self.limits.open_bytes.saturating_sub(self.open_used);
        let fits = |id: &HolderId| self.holders.get(id).is_some_and(|h| h.bytes <= room);
        let Some(id) = self.idle.idle_in(Place::Slot, until).find(fits) else { return false };
        self.change(id, |h| h.place = Place::Open);
        true
    }

    /// Evicts one slow or idle buffer.
    fn evict(&mut self, now: Duration, places: &'static [Place], changes: &mut Changes) -> bool {
        let until = now.checked_sub(self.limits.pressure_idle);
        let Some(id) = self.idle.takeable(places, until).next() else { return false };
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
