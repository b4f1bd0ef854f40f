use super::*;
use hay_common::random::SeededRandom;

const K: usize = 1024;
const LIMITS: LedgerLimits = LedgerLimits {
    small_bytes: 8 * K,
    small_buffer_max: K,
    growing_bytes: 64 * K,
    slots: 4,
    park_idle: Duration::from_millis(10),
    pressure_idle: Duration::from_secs(3),
    wait_max: Duration::from_secs(60),
    spill: SpillLimits { bytes: 0, concurrency: 0, preferred_min: 0, buffer_max: 0, pause: Duration::ZERO },
};
/// Limits that enable spilling.
const SPILL: SpillLimits = SpillLimits {
    bytes: 256 * K,
    concurrency: 2,
    preferred_min: 2 * K,
    buffer_max: CHUNK,
    pause: Duration::from_secs(1),
};
const WITH_SPILLING: LedgerLimits = LedgerLimits { spill: SPILL, ..LIMITS };
const CHUNK: usize = 16 * K;

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn requests_are_granted_at_once_without_pressure() {
    let mut ledger = Ledger::new(LIMITS);
    for _ in 0..4 {
        let id = ledger.open();
        for size in [K, 2 * K, 8 * K, CHUNK] {
            assert!(ledger.grow(id, size));
        }
    }
    // The growing pool is full, so further buffers take slots.
    let fifth = ledger.open();
    assert!(ledger.grow(fifth, CHUNK));
    assert_eq!((ledger.growing_used, ledger.slots_used), (4 * CHUNK, 1));
    ledger.release(fifth);
    assert_eq!(ledger.slots_used, 0);
}

#[test]
fn try_grow_never_overtakes_waiters() {
    let mut ledger = Ledger::new(LIMITS);
    let (slot, open) = (ledger.open(), ledger.open());
    assert!(ledger.grow(open, 48 * K) && ledger.try_grow(open, 49 * K));
    assert!(ledger.grow(slot, CHUNK) && ledger.slots_used == 1);
    let others: Vec<_> = (0..4).map(|_| ledger.open()).collect();
    let granted: Vec<_> = others.iter().map(|id| ledger.grow(*id, CHUNK)).collect();
    assert_eq!(granted, [true, true, true, false]);
    // The free memory is reserved for the waiter, but a slot holder can always grow.
    assert!(!ledger.try_grow(open, 50 * K) && ledger.try_grow(slot, CHUNK + 1));
    assert_eq!(ledger.growing_used, 49 * K);
}

#[test]
fn slot_holder_can_always_finish() {
    let mut ledger = Ledger::new(LIMITS);
    let fill = ledger.open();
    assert!(ledger.grow(fill, 64 * K));
    let slots: Vec<_> = (0..4).map(|_| ledger.open()).collect();
    for id in &slots {
        assert!(ledger.grow(*id, 2 * K));
    }
    let late = ledger.open();
    assert!(!ledger.grow(late, 2 * K));
    for id in &slots {
        assert!(ledger.grow(*id, CHUNK));
    }
    assert_eq!(ledger.rebalance(at(0)), Changes::default());
    ledger.release(slots[0]);
    assert_eq!(ledger.rebalance(at(0)).granted, [late]);
}

#[test]
fn waiters_are_served_in_order() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let fill = ledger.open();
    assert!(ledger.grow(fill, 60 * K));
    let (first, second) = (ledger.open(), ledger.open());
    assert!(!ledger.grow(first, CHUNK));
    // This would fit, but an earlier request is waiting.
    assert!(!ledger.grow(second, 2 * K));
    ledger.release(fill);
    assert_eq!(ledger.rebalance(at(0)).granted, [first, second]);
}

#[test]
fn repeated_request_leaves_no_stale_queue_entry() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let fill = ledger.open();
    assert!(ledger.grow(fill, 64 * K));
    let (first, second) = (ledger.open(), ledger.open());
    // The two never fit together.
    assert!(!ledger.grow(first, 40 * K) && !ledger.grow(second, 40 * K));
    assert!(!ledger.grow(first, 50 * K));
    ledger.release(fill);
    let mut served = Vec::new();
    while let Some(id) = ledger.rebalance(at(0)).granted.first().copied() {
        ledger.release(id);
        served.push(id);
    }
    let newcomer = ledger.open();
    assert!(ledger.grow(newcomer, 40 * K), "no holder remains");
    assert_eq!(served, [second, first]);
}

#[test]
fn idle_slot_moves_to_the_growing_pool() {
    let mut ledger = Ledger::new(LIMITS);
    let fill = ledger.open();
    assert!(ledger.grow(fill, 60 * K));
    let stalled: Vec<_> = (0..4).map(|_| ledger.open()).collect();
    for id in &stalled {
        assert!(ledger.grow(*id, 5 * K));
    }
    ledger.release(fill);
    let again = ledger.open();
    assert!(ledger.grow(again, 64 * K));
    let working = ledger.open();
    assert!(!ledger.grow(working, 2 * K));
    ledger.release(again);
    let half = ledger.open();
    ledger.holders.get_mut(&half).unwrap().requested = Some(62 * K);
    assert!(ledger.try_grant(half));
    stalled.iter().for_each(|id| ledger.idle(*id, at(0)));
    // The remaining 2 KiB of the growing pool fit the waiter.
    assert_eq!(ledger.rebalance(at(5)).granted, [working]);
    let more = ledger.open();
    assert!(!ledger.grow(more, 2 * K));
    ledger.release(half);
    ledger.rebalance(at(11));
    assert!(ledger.bytes() >= 4 * 5 * K, "no data was lost");
}

#[test]
fn longest_idle_is_evicted_only_under_pressure() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let old = ledger.open();
    let young = ledger.open();
    assert!(ledger.grow(old, 32 * K));
    assert!(ledger.grow(young, 32 * K));
    ledger.idle(old, at(0));
    ledger.idle(young, at(1));
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default(), "there are no waiters");
    let waiter = ledger.open();
    assert!(!ledger.grow(waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(2_999)), Changes::default(), "not idle for long enough");
    assert_eq!(
        ledger.rebalance(at(60_000)),
        Changes { granted: vec![waiter], evicted: vec![old], to_spill: vec![] }
    );
}

#[test]
fn complete_and_active_buffers_are_never_evicted() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let (sealed, working) = (ledger.open(), ledger.open());
    assert!(ledger.grow(sealed, 32 * K));
    assert!(ledger.grow(working, 32 * K));
    ledger.idle(sealed, at(0));
    ledger.seal(sealed);
    ledger.idle(working, at(0));
    ledger.active(working, false, at(1));
    let waiter = ledger.open();
    assert!(!ledger.grow(waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default());
}

#[test]
fn cancelled_request_leaves_the_queue() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let fill = ledger.open();
    assert!(ledger.grow(fill, 64 * K));
    let (released, next) = (ledger.open(), ledger.open());
    assert!(!ledger.grow(released, CHUNK));
    assert!(!ledger.grow(next, CHUNK));
    ledger.release(released);
    ledger.release(fill);
    assert_eq!(ledger.rebalance(at(0)).granted, [next]);
    assert!(!ledger.has_waiters());
}

#[test]
fn small_bodies_do_not_wait_for_large_ones() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let fill = ledger.open();
    assert!(ledger.grow(fill, 64 * K));
    let waiter = ledger.open();
    assert!(!ledger.grow(waiter, CHUNK));
    let small = ledger.open();
    assert!(ledger.grow(small, K));
    let many: Vec<_> = (0..7).map(|_| ledger.open()).collect();
    many.iter().for_each(|id| assert!(ledger.grow(*id, K)));
    let ninth = ledger.open();
    assert!(!ledger.grow(ninth, K));
    ledger.release(small);
    assert_eq!(ledger.rebalance(at(0)).granted, [ninth]);
}

/// In any mixture, the limits hold, the totals match the holders, and all active bodies finish.
#[test]
fn active_bodies_finish_among_stalled_ones() {
    for seed in 0..200 {
        let random = SeededRandom::shared(seed);
        let mut ledger = Ledger::new(LIMITS);
        let mut now = at(0);
        let mut evicted = std::collections::HashSet::new();
        let mut working: HashMap<HolderId, usize> = HashMap::new();
        for _ in 0..60 {
            let id = ledger.open();
            if random.u32().is_multiple_of(3) {
                working.insert(id, 0);
            } else {
                // Stalls partway through its chunk.
                ledger.grow(id, (random.u32() as usize % CHUNK).max(1));
                ledger.idle(id, now);
            }
        }
        let mut rounds = 0;
        while !working.is_empty() {
            rounds += 1;
            assert!(rounds < 10_000, "seed {seed}: {} active bodies hang", working.len());
            now += at(100);
            let changes = ledger.rebalance(now);
            evicted.extend(changes.evicted.iter().copied());
            // A stalled body whose request is granted sends nothing more.
            changes
                .granted
                .iter()
                .filter(|id| !working.contains_key(id))
                .for_each(|id| ledger.idle(*id, now));
            let ids: Vec<HolderId> = working.keys().copied().collect();
            for id in ids {
                assert!(!evicted.contains(&id), "seed {seed}: an active body was evicted");
                if ledger.holders.get(&id).is_some_and(|h| h.requested.is_some()) {
                    continue;
                }
                let have = working[&id];
                if have >= CHUNK {
                    ledger.release(id);
                    working.remove(&id);
                } else {
                    let next = (have + 1 + random.u32() as usize % (4 * K)).min(CHUNK);
                    working.insert(id, next);
                    ledger.grow(id, next);
                }
            }
            let sum =
                |pool| ledger.holders.values().filter(|h| h.pool == pool).map(|h| h.bytes).sum::<usize>();
            assert_eq!(sum(Pool::Small), ledger.small_used, "seed {seed}");
            assert_eq!(sum(Pool::Growing), ledger.growing_used, "seed {seed}");
            assert!(
                ledger.small_used <= LIMITS.small_bytes && ledger.growing_used <= LIMITS.growing_bytes,
                "seed {seed}"
            );
            assert!(ledger.slots_used <= LIMITS.slots, "seed {seed}");
        }
    }
}

/// Returns a ledger without slots whose growing pool is full of stalled 16 KiB buffers, plus one waiter.
fn crowded(stalled: usize, limits: LedgerLimits) -> (Ledger, Vec<HolderId>, HolderId) {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, growing_bytes: stalled * CHUNK, ..limits });
    let ids: Vec<_> = (0..stalled).map(|_| ledger.open()).collect();
    for (n, id) in ids.iter().enumerate() {
        assert!(ledger.grow(*id, CHUNK));
        ledger.idle(*id, at(n as u64));
    }
    let waiter = ledger.open();
    assert!(!ledger.grow(waiter, CHUNK));
    (ledger, ids, waiter)
}

#[test]
fn stalled_buffer_is_spilled_without_loss() {
    let (mut ledger, ids, waiter) = crowded(4, WITH_SPILLING);
    assert_eq!(ledger.rebalance(at(9)), Changes::default(), "not idle for long enough");
    let chosen = ledger.rebalance(at(60_000));
    assert_eq!(chosen, Changes { to_spill: vec![ids[0]], ..Changes::default() }, "one spill per waiter");
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default(), "the spill is pending");
    assert_eq!(ledger.spilled_bytes(), CHUNK, "spill space is reserved");
    ledger.record_spill(ids[0], CHUNK - 5);
    assert_eq!(ledger.spilled_bytes(), CHUNK - 5);
    assert_eq!(ledger.rebalance(at(60_000)).granted, [waiter]);
    // The spilled body resumes: it waits for memory, and then releases its file.
    assert!(!ledger.grow(ids[0], CHUNK));
    ledger.release(waiter);
    assert_eq!(ledger.rebalance(at(60_000)).granted, [ids[0]]);
    ledger.spill_restored(ids[0]);
    ledger.seal(ids[0]);
    assert_eq!(ledger.spilled_bytes(), 0);
}

#[test]
fn resumed_client_cancels_its_spill() {
    let (mut ledger, ids, _) = crowded(4, WITH_SPILLING);
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[0]]);
    ledger.active(ids[0], false, at(60_000));
    assert_eq!(ledger.spilled_bytes(), 0);
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[1]]);
    assert!(ledger.grow(ids[1], CHUNK));
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[2]]);
    ledger.release(ids[2]);
    assert_eq!((ledger.spilled_bytes(), ledger.pending_spills.len()), (0, 0));
}

#[test]
fn concurrent_spills_are_limited() {
    let (mut ledger, ids, _) = crowded(8, WITH_SPILLING);
    for _ in 0..5 {
        let other = ledger.open();
        assert!(!ledger.grow(other, CHUNK));
    }
    assert_eq!(ledger.rebalance(at(1_000)).to_spill, ids[..2]);
    ledger.record_spill(ids[1], CHUNK);
    let next = ledger.rebalance(at(1_000));
    assert_eq!((next.granted.len(), next.to_spill), (1, vec![ids[2]]));
}

#[test]
fn slow_buffer_is_spilled_first() {
    let (mut ledger, ids, _) = crowded(4, WITH_SPILLING);
    ledger.active(ids[3], true, at(900));
    ledger.idle(ids[3], at(999));
    assert_eq!(ledger.rebalance(at(1_000)).to_spill, [ids[3]]);
}

#[test]
fn larger_buffers_are_spilled_first() {
    let mut ledger = Ledger::new(WITH_SPILLING);
    let tiny = ledger.open();
    assert!(ledger.grow(tiny, 10));
    ledger.idle(tiny, at(0));
    let large: Vec<_> = (0..4).map(|_| ledger.open()).collect();
    large.iter().for_each(|id| assert!(ledger.grow(*id, CHUNK)));
    let slots: Vec<_> = (0..4).map(|_| ledger.open()).collect();
    slots.iter().for_each(|id| assert!(ledger.grow(*id, K + 1)));
    slots.iter().for_each(|id| ledger.idle(*id, at(1)));
    let waiter = ledger.open();
    assert!(!ledger.grow(waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(100)).to_spill, [slots[0]], "a slot is spilled regardless of its size");
    assert_eq!(ledger.rebalance(at(100)).to_spill, [], "small buffers are not spilled for large waiters");
}

#[test]
fn longest_idle_is_evicted_without_spilling() {
    // After a failed write, spilling is suspended for a while and then retried.
    let (mut ledger, ids, waiter) = crowded(4, WITH_SPILLING);
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, [ids[0]]);
    ledger.spill_failed(ids[0], at(5_000));
    assert_eq!(ledger.spilled_bytes(), 0);
    let changes = ledger.rebalance(at(5_999));
    assert_eq!(changes, Changes { granted: vec![waiter], evicted: vec![ids[0]], to_spill: vec![] });
    let other = ledger.open();
    assert!(!ledger.grow(other, CHUNK));
    assert_eq!(ledger.rebalance(at(6_000)).to_spill, [ids[1]]);
    // The spill limit is reached.
    let tight = SpillLimits { bytes: 2 * CHUNK - 1, ..SPILL };
    let (mut ledger, ids, waiter) = crowded(4, LedgerLimits { spill: tight, ..LIMITS });
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, [ids[0]]);
    ledger.record_spill(ids[0], CHUNK);
    assert_eq!(ledger.rebalance(at(5_000)).granted, [waiter]);
    let more = ledger.open();
    assert!(!ledger.grow(more, CHUNK));
    assert_eq!(ledger.rebalance(at(5_000)).evicted, [ids[1]]);
}

#[test]
fn longest_idle_is_evicted_while_a_spill_hangs() {
    let (mut ledger, ids, first) = crowded(8, WITH_SPILLING);
    let second = ledger.open();
    assert!(!ledger.grow(second, CHUNK));
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, ids[..2]);
    assert_eq!(ledger.rebalance(at(7_999)), Changes::default(), "pending spills may still finish");
    let changes = ledger.rebalance(at(8_000));
    assert_eq!(changes.granted, [first, second]);
    assert_eq!(changes.evicted, ids[2..4]);
    assert_eq!(changes.to_spill, [], "no spill starts on a hung disk");
    // One spill finishes, but the other still marks the disk as stuck.
    ledger.record_spill(ids[0], CHUNK);
    let (third, fourth) = (ledger.open(), ledger.open());
    assert!(ledger.grow(third, CHUNK));
    assert!(!ledger.grow(fourth, CHUNK));
    let changes = ledger.rebalance(at(8_000));
    assert_eq!(changes, Changes { granted: vec![fourth], evicted: vec![ids[4]], to_spill: vec![] });
    // Its client resumes, which cancels the spill and makes spilling available again.
    ledger.active(ids[1], false, at(8_000));
    let fifth = ledger.open();
    assert!(!ledger.grow(fifth, CHUNK));
    assert_eq!(ledger.rebalance(at(8_000)).to_spill, [ids[5]]);
}

#[test]
fn small_buffers_overflow_into_other_pools() {
    let mut ledger = Ledger::new(WITH_SPILLING);
    let ids: Vec<_> = (0..16).map(|_| ledger.open()).collect();
    ids.iter().for_each(|id| assert!(ledger.grow(*id, K / 2)));
    ids.iter().for_each(|id| assert!(ledger.grow(*id, K), "the small buffers are deadlocked"));
}

/// Randomised model test. The totals stay correct and within the limits, every body is eventually served, and
/// nothing is left over.
#[test]
fn random_operations_keep_totals_and_serve_all() {
    for seed in 0..300 {
        let random = SeededRandom::shared(seed);
        let pick = |n: usize| random.u32() as usize % n.max(1);
        let spill = SpillLimits { bytes: [0, 3 * CHUNK, 256 * K][seed as usize % 3], ..SPILL };
        let limits = LedgerLimits { spill, slots: 1 + pick(4), ..LIMITS };
        let mut model = Model { ledger: Ledger::new(limits), limits, bodies: Vec::new(), seed };
        let mut now = 0;
        for _ in 0..600 {
            now += pick(30) as u64;
            model.apply(pick(9), pick(model.bodies.len()), pick(CHUNK) + 1, at(now));
            model.rebalance(at(now));
        }
        // Finish each body as soon as it is not waiting.
        let mut rounds = 0;
        while !model.bodies.is_empty() {
            rounds += 1;
            assert!(rounds < 1_000, "seed {seed}: {} bodies hang", model.bodies.len());
            now += 10;
            let ready = model.bodies.iter().position(|b| b.state != State::Waiting);
            assert!(ready.is_some(), "seed {seed}: deadlock");
            model.apply(8, ready.unwrap(), 1, at(now));
            model.rebalance(at(now));
        }
        let ledger = &model.ledger;
        let left = (
            ledger.small_used,
            ledger.growing_used,
            ledger.slots_used,
            ledger.spill_used,
            ledger.pending_spills.len(),
        );
        assert_eq!(left, (0, 0, 0, 0, 0), "seed {seed}");
        assert!(ledger.idle.is_empty() && !ledger.has_waiters(), "seed {seed}");
    }
}

#[derive(PartialEq, Clone, Copy)]
enum State {
    Active,
    Waiting,
    Spilling,
    Sealed,
}

struct Body {
    id: HolderId,
    bytes: usize,
    state: State,
}

struct Model {
    ledger: Ledger,
    limits: LedgerLimits,
    bodies: Vec<Body>,
    seed: u64,
}

impl Model {
    fn apply(&mut self, action: usize, index: usize, bytes: usize, now: Duration) {
        if action == 0 || self.bodies.is_empty() {
            let id = self.ledger.open();
            self.bodies.push(Body { id, bytes: 0, state: State::Active });
            return;
        }
        let body = &mut self.bodies[index];
        match (action, body.state) {
            // A body whose wait timed out may ask again.
            (1..=3, State::Active | State::Spilling | State::Waiting) => {
                body.bytes = (body.bytes + bytes).min(CHUNK);
                let granted = self.ledger.grow(body.id, body.bytes);
                body.state = if granted { State::Active } else { State::Waiting };
            }
            (4..=5, State::Active | State::Spilling) => self.ledger.idle(body.id, now),
            (6, State::Active | State::Spilling) => {
                self.ledger.active(body.id, bytes.is_multiple_of(3), now);
                body.state = State::Active;
            }
            (7, State::Active) => {
                self.ledger.spill_restored(body.id);
                self.ledger.seal(body.id);
                body.state = State::Sealed;
            }
            (7, State::Spilling) if bytes.is_multiple_of(4) => {
                self.ledger.spill_failed(body.id, now);
                body.state = State::Active;
            }
            (7, State::Spilling) => {
                self.ledger.record_spill(body.id, body.bytes);
                (body.bytes, body.state) = (0, State::Active);
            }
            (8, state) if state != State::Waiting || bytes.is_multiple_of(4) => {
                self.ledger.release(body.id);
                self.bodies.swap_remove(index);
            }
            _ => {}
        }
    }

    fn rebalance(&mut self, now: Duration) {
        let changes = self.ledger.rebalance(now);
        for body in &mut self.bodies {
            if changes.granted.contains(&body.id) {
                assert!(body.state == State::Waiting, "seed {}: granted without a request", self.seed);
                body.state = State::Active;
            }
            if changes.to_spill.contains(&body.id) {
                assert!(
                    body.state == State::Active,
                    "seed {}: a waiting or complete buffer was chosen",
                    self.seed
                );
                body.state = State::Spilling;
            }
        }
        self.bodies.retain(|b| !changes.evicted.contains(&b.id));
        self.check();
    }

    fn check(&self) {
        let (ledger, limits, seed) = (&self.ledger, &self.limits, self.seed);
        let all = || ledger.holders.values();
        let sum = |pool| all().filter(|h| h.pool == pool).map(|h| h.bytes).sum::<usize>();
        assert_eq!(
            (sum(Pool::Small), sum(Pool::Growing)),
            (ledger.small_used, ledger.growing_used),
            "seed {seed}"
        );
        assert_eq!(all().filter(|h| h.pool == Pool::Slot).count(), ledger.slots_used, "seed {seed}");
        assert_eq!(all().map(Holder::spill_charge).sum::<usize>(), ledger.spill_used, "seed {seed}");
        assert_eq!(
            all().filter(|h| h.spilling_since.is_some()).count(),
            ledger.pending_spills.len(),
            "seed {seed}"
        );
        assert!(
            ledger.small_used <= limits.small_bytes && ledger.growing_used <= limits.growing_bytes,
            "seed {seed}"
        );
        assert!(
            ledger.slots_used <= limits.slots && ledger.pending_spills.len() <= limits.spill.concurrency,
            "seed {seed}"
        );
        assert!(ledger.spill_used <= limits.spill.bytes, "seed {seed}");
        let waiting = self.bodies.iter().filter(|b| b.state == State::Waiting).count();
        assert_eq!(
            ledger.small_queue.len() + ledger.large_queue.len(),
            waiting,
            "seed {seed}: a lost wake-up"
        );
    }
}
