use super::*;
use hay_common::limits::KIB;
use hay_common::random::SeededRandom;

const LIMITS: LedgerLimits = LedgerLimits {
    small_bytes: 8 * KIB,
    small_buffer_max: KIB,
    growing_bytes: 64 * KIB,
    slots: 4,
    spill_after_idle: Duration::from_millis(10),
    evict_after_idle: Duration::from_secs(3),
    wait_max: Duration::from_secs(60),
    spill: SpillLimits {
        bytes: 0,
        concurrency: 0,
        preferred_min: 0,
        buffer_max: 0,
        pause: Duration::ZERO,
        stuck_after: Duration::from_secs(3),
    },
};
/// Limits that enable spilling.
const SPILL: SpillLimits = SpillLimits {
    bytes: 256 * KIB,
    concurrency: 2,
    preferred_min: 2 * KIB,
    buffer_max: CHUNK,
    pause: Duration::from_secs(1),
    stuck_after: Duration::from_secs(4),
};
const LIMITS_WITH_SPILLING: LedgerLimits = LedgerLimits { spill: SPILL, ..LIMITS };
const CHUNK: usize = 16 * KIB;

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

#[test]
fn requests_are_granted_at_once_without_pressure() {
    let mut ledger = Ledger::new(LIMITS);
    for _ in 0..4 {
        let id = ledger.register(None);
        for size in [KIB, 2 * KIB, 8 * KIB, CHUNK] {
            assert!(ledger.grow(id, size));
        }
    }
    // The growing pool is full, so further buffers take slots.
    let fifth = ledger.register(None);
    assert!(ledger.grow(fifth, CHUNK));
    assert_eq!((ledger.growing_used, ledger.slots_used), (4 * CHUNK, 1));
    ledger.release(fifth);
    assert_eq!(ledger.slots_used, 0);
}

#[test]
fn try_grow_never_overtakes_waiters() {
    let mut ledger = Ledger::new(LIMITS);
    let (slot, growing) = (ledger.register(None), ledger.register(None));
    assert!(ledger.grow(growing, 48 * KIB) && ledger.try_grow(growing, 49 * KIB));
    assert!(ledger.grow(slot, CHUNK) && ledger.slots_used == 1);
    let others: Vec<_> = (0..4).map(|_| ledger.register(None)).collect();
    let granted: Vec<_> = others.iter().map(|id| ledger.grow(*id, CHUNK)).collect();
    assert_eq!(granted, [true, true, true, false]);
    // The free memory is reserved for the waiter, but a slot holder can always grow.
    assert!(!ledger.try_grow(growing, 50 * KIB) && ledger.try_grow(slot, CHUNK + 1));
    assert_eq!(ledger.growing_used, 49 * KIB);
}

#[test]
fn slot_holder_can_always_finish() {
    let mut ledger = Ledger::new(LIMITS);
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 64 * KIB));
    let slots: Vec<_> = (0..4).map(|_| ledger.register(None)).collect();
    for id in &slots {
        assert!(ledger.grow(*id, 2 * KIB));
    }
    let late = ledger.register(None);
    assert!(!ledger.grow(late, 2 * KIB));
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
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 60 * KIB));
    let (first, second) = (ledger.register(None), ledger.register(None));
    assert!(!ledger.grow(first, CHUNK));
    // This would fit, but an earlier request is waiting.
    assert!(!ledger.grow(second, 2 * KIB));
    ledger.release(pool_filler);
    assert_eq!(ledger.rebalance(at(0)).granted, [first, second]);
}

#[test]
fn repeated_request_leaves_no_stale_queue_entry() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 64 * KIB));
    let (first, second) = (ledger.register(None), ledger.register(None));
    // The two never fit together.
    assert!(!ledger.grow(first, 40 * KIB) && !ledger.grow(second, 40 * KIB));
    assert!(!ledger.grow(first, 50 * KIB));
    ledger.release(pool_filler);
    let mut served = Vec::new();
    while let Some(id) = ledger.rebalance(at(0)).granted.first().copied() {
        ledger.release(id);
        served.push(id);
    }
    let newcomer = ledger.register(None);
    assert!(ledger.grow(newcomer, 40 * KIB), "no holder remains");
    assert_eq!(served, [second, first]);
}

#[test]
fn idle_slot_moves_to_the_growing_pool() {
    let mut ledger = Ledger::new(LIMITS);
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 60 * KIB));
    let stalled: Vec<_> = (0..4).map(|_| ledger.register(None)).collect();
    for id in &stalled {
        assert!(ledger.grow(*id, 5 * KIB));
    }
    ledger.release(pool_filler);
    let second_filler = ledger.register(None);
    assert!(ledger.grow(second_filler, 64 * KIB));
    let active = ledger.register(None);
    assert!(!ledger.grow(active, 2 * KIB));
    ledger.release(second_filler);
    let third_filler = ledger.register(None);
    ledger.holders.get_mut(&third_filler).unwrap().requested = Some(62 * KIB);
    assert!(ledger.try_grant(third_filler));
    stalled.iter().for_each(|id| ledger.mark_idle(*id, at(0)));
    // The remaining 2 KiB of the growing pool fit the waiter.
    assert_eq!(ledger.rebalance(at(5)).granted, [active]);
    let next_waiter = ledger.register(None);
    assert!(!ledger.grow(next_waiter, 2 * KIB));
    ledger.release(third_filler);
    ledger.rebalance(at(11));
    assert!(ledger.bytes() >= 4 * 5 * KIB, "no data was lost");
}

#[test]
fn longest_idle_is_evicted_only_under_pressure() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let old = ledger.register(None);
    let young = ledger.register(None);
    assert!(ledger.grow(old, 32 * KIB));
    assert!(ledger.grow(young, 32 * KIB));
    ledger.mark_idle(old, at(0));
    ledger.mark_idle(young, at(1));
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default(), "there are no waiters");
    let waiter = ledger.register(None);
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
    let (complete, active) = (ledger.register(None), ledger.register(None));
    assert!(ledger.grow(complete, 32 * KIB));
    assert!(ledger.grow(active, 32 * KIB));
    ledger.mark_idle(complete, at(0));
    ledger.mark_complete(complete);
    ledger.mark_idle(active, at(0));
    ledger.mark_active(active, false, at(1));
    let waiter = ledger.register(None);
    assert!(!ledger.grow(waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default());
}

#[test]
fn cancelled_request_leaves_the_queue() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 64 * KIB));
    let (released, next) = (ledger.register(None), ledger.register(None));
    assert!(!ledger.grow(released, CHUNK));
    assert!(!ledger.grow(next, CHUNK));
    ledger.release(released);
    ledger.release(pool_filler);
    assert_eq!(ledger.rebalance(at(0)).granted, [next]);
    assert!(!ledger.has_waiters());
}

#[test]
fn small_bodies_do_not_wait_for_large_ones() {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, ..LIMITS });
    let pool_filler = ledger.register(None);
    assert!(ledger.grow(pool_filler, 64 * KIB));
    let waiter = ledger.register(None);
    assert!(!ledger.grow(waiter, CHUNK));
    let small = ledger.register(None);
    assert!(ledger.grow(small, KIB));
    let many: Vec<_> = (0..7).map(|_| ledger.register(None)).collect();
    many.iter().for_each(|id| assert!(ledger.grow(*id, KIB)));
    let ninth = ledger.register(None);
    assert!(!ledger.grow(ninth, KIB));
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
        let mut active: HashMap<HolderId, usize> = HashMap::new();
        for _ in 0..60 {
            let id = ledger.register(None);
            if random.u32().is_multiple_of(3) {
                active.insert(id, 0);
            } else {
                // Stalls partway through its chunk.
                ledger.grow(id, (random.u32() as usize % CHUNK).max(1));
                ledger.mark_idle(id, now);
            }
        }
        let mut rounds = 0;
        while !active.is_empty() {
            rounds += 1;
            assert!(rounds < 10_000, "seed {seed}: {} active bodies hang", active.len());
            now += at(100);
            let changes = ledger.rebalance(now);
            evicted.extend(changes.evicted.iter().copied());
            // A stalled body whose request is granted sends nothing more.
            changes
                .granted
                .iter()
                .filter(|id| !active.contains_key(id))
                .for_each(|id| ledger.mark_idle(*id, now));
            let ids: Vec<HolderId> = active.keys().copied().collect();
            for id in ids {
                assert!(!evicted.contains(&id), "seed {seed}: an active body was evicted");
                if ledger.holders.get(&id).is_some_and(|h| h.requested.is_some()) {
                    continue;
                }
                let current_bytes = active[&id];
                if current_bytes >= CHUNK {
                    ledger.release(id);
                    active.remove(&id);
                } else {
                    let next = (current_bytes + 1 + random.u32() as usize % (4 * KIB)).min(CHUNK);
                    active.insert(id, next);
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
fn full_ledger(stalled: usize, limits: LedgerLimits) -> (Ledger, Vec<HolderId>, HolderId) {
    let mut ledger = Ledger::new(LedgerLimits { slots: 0, growing_bytes: stalled * CHUNK, ..limits });
    let ids: Vec<_> = (0..stalled).map(|_| ledger.register(None)).collect();
    for (n, id) in ids.iter().enumerate() {
        assert!(ledger.grow(*id, CHUNK));
        ledger.mark_idle(*id, at(n as u64));
    }
    let waiter = ledger.register(None);
    assert!(!ledger.grow(waiter, CHUNK));
    (ledger, ids, waiter)
}

#[test]
fn stalled_buffer_is_spilled_without_loss() {
    let (mut ledger, ids, waiter) = full_ledger(4, LIMITS_WITH_SPILLING);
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
    ledger.mark_complete(ids[0]);
    assert_eq!(ledger.spilled_bytes(), 0);
}

#[test]
fn resumed_client_cancels_its_spill() {
    let (mut ledger, ids, _) = full_ledger(4, LIMITS_WITH_SPILLING);
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[0]]);
    ledger.mark_active(ids[0], false, at(60_000));
    assert_eq!(ledger.spilled_bytes(), 0);
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[1]]);
    assert!(ledger.grow(ids[1], CHUNK));
    assert_eq!(ledger.rebalance(at(60_000)).to_spill, [ids[2]]);
    ledger.release(ids[2]);
    assert_eq!((ledger.spilled_bytes(), ledger.pending_spills.len()), (0, 0));
}

#[test]
fn concurrent_spills_are_limited() {
    let (mut ledger, ids, _) = full_ledger(8, LIMITS_WITH_SPILLING);
    for _ in 0..5 {
        let other = ledger.register(None);
        assert!(!ledger.grow(other, CHUNK));
    }
    assert_eq!(ledger.rebalance(at(1_000)).to_spill, ids[..2]);
    ledger.record_spill(ids[1], CHUNK);
    let next = ledger.rebalance(at(1_000));
    assert_eq!((next.granted.len(), next.to_spill), (1, vec![ids[2]]));
}

#[test]
fn slow_buffer_is_spilled_first() {
    let (mut ledger, ids, _) = full_ledger(4, LIMITS_WITH_SPILLING);
    ledger.mark_active(ids[3], true, at(900));
    ledger.mark_idle(ids[3], at(999));
    assert_eq!(ledger.rebalance(at(1_000)).to_spill, [ids[3]]);
}

#[test]
fn larger_buffers_are_spilled_first() {
    let mut ledger = Ledger::new(LIMITS_WITH_SPILLING);
    let tiny = ledger.register(None);
    assert!(ledger.grow(tiny, 10));
    ledger.mark_idle(tiny, at(0));
    let large: Vec<_> = (0..4).map(|_| ledger.register(None)).collect();
    large.iter().for_each(|id| assert!(ledger.grow(*id, CHUNK)));
    let slots: Vec<_> = (0..4).map(|_| ledger.register(None)).collect();
    slots.iter().for_each(|id| assert!(ledger.grow(*id, KIB + 1)));
    slots.iter().for_each(|id| ledger.mark_idle(*id, at(1)));
    let waiter = ledger.register(None);
    assert!(!ledger.grow(waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(100)).to_spill, [slots[0]], "a slot is spilled regardless of its size");
    assert_eq!(ledger.rebalance(at(100)).to_spill, [], "small buffers are not spilled for large waiters");
}

#[test]
fn longest_idle_is_evicted_without_spilling() {
    // After a failed write, spilling is suspended for a while and then retried.
    let (mut ledger, ids, waiter) = full_ledger(4, LIMITS_WITH_SPILLING);
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, [ids[0]]);
    ledger.spill_failed(ids[0], at(5_000));
    assert_eq!(ledger.spilled_bytes(), 0);
    let changes = ledger.rebalance(at(5_999));
    assert_eq!(changes, Changes { granted: vec![waiter], evicted: vec![ids[0]], to_spill: vec![] });
    let other = ledger.register(None);
    assert!(!ledger.grow(other, CHUNK));
    assert_eq!(ledger.rebalance(at(6_000)).to_spill, [ids[1]]);
    // The spill limit is reached.
    let tight = SpillLimits { bytes: 2 * CHUNK - 1, ..SPILL };
    let (mut ledger, ids, waiter) = full_ledger(4, LedgerLimits { spill: tight, ..LIMITS });
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, [ids[0]]);
    ledger.record_spill(ids[0], CHUNK);
    assert_eq!(ledger.rebalance(at(5_000)).granted, [waiter]);
    let next_waiter = ledger.register(None);
    assert!(!ledger.grow(next_waiter, CHUNK));
    assert_eq!(ledger.rebalance(at(5_000)).evicted, [ids[1]]);
}

#[test]
fn longest_idle_is_evicted_while_a_spill_hangs() {
    let (mut ledger, ids, first) = full_ledger(8, LIMITS_WITH_SPILLING);
    let second = ledger.register(None);
    assert!(!ledger.grow(second, CHUNK));
    assert_eq!(ledger.rebalance(at(5_000)).to_spill, ids[..2]);
    assert_eq!(ledger.rebalance(at(8_999)), Changes::default(), "pending spills may still finish");
    let changes = ledger.rebalance(at(9_000));
    assert_eq!(changes.granted, [first, second]);
    assert_eq!(changes.evicted, ids[2..4]);
    assert_eq!(changes.to_spill, [], "no spill starts on a hung disk");
    // One spill finishes, but the other still marks the disk as stuck.
    ledger.record_spill(ids[0], CHUNK);
    let (third, fourth) = (ledger.register(None), ledger.register(None));
    assert!(ledger.grow(third, CHUNK));
    assert!(!ledger.grow(fourth, CHUNK));
    let changes = ledger.rebalance(at(9_000));
    assert_eq!(changes, Changes { granted: vec![fourth], evicted: vec![ids[4]], to_spill: vec![] });
    // Its client resumes, which cancels the spill and makes spilling available again.
    ledger.mark_active(ids[1], false, at(9_000));
    let fifth = ledger.register(None);
    assert!(!ledger.grow(fifth, CHUNK));
    assert_eq!(ledger.rebalance(at(9_000)).to_spill, [ids[5]]);
}

#[test]
fn small_buffers_overflow_into_other_pools() {
    let mut ledger = Ledger::new(LIMITS_WITH_SPILLING);
    let ids: Vec<_> = (0..16).map(|_| ledger.register(None)).collect();
    ids.iter().for_each(|id| assert!(ledger.grow(*id, KIB / 2)));
    ids.iter().for_each(|id| assert!(ledger.grow(*id, KIB), "the small buffers are deadlocked"));
}

fn tenant(number: u128) -> Tenant {
    Some(TenantId::from_random(number))
}

/// Fills every slot with senders of `heavy_tenants` tenants that are slow but never pause for long, and queues
/// as many again.
fn ledger_of_steady_senders(
    limits: LedgerLimits,
    heavy_tenants: u128,
    now: Duration,
) -> (Ledger, Vec<HolderId>) {
    let spill = SpillLimits { buffer_max: CHUNK, ..limits.spill };
    let mut ledger = Ledger::new(LedgerLimits { growing_bytes: 0, spill, ..limits });
    let mut ids: Vec<_> = (0..8).map(|n| ledger.register(tenant(n % heavy_tenants))).collect();
    for id in &ids {
        ledger.set_lagging(*id, true);
        if ledger.grow(*id, CHUNK) {
            ledger.mark_idle(*id, now);
        }
    }
    ids.truncate(limits.slots);
    (ledger, ids)
}

#[test]
fn free_memory_goes_to_the_tenant_that_holds_least() {
    for heavy_tenants in [1, 2] {
        let (mut ledger, holders) = ledger_of_steady_senders(LIMITS, heavy_tenants, at(0));
        let light = ledger.register(tenant(9));
        assert!(!ledger.grow(light, CHUNK));
        ledger.release(holders[0]);
        assert_eq!(ledger.rebalance(at(0)).granted, [light]);
    }
}

#[test]
fn steady_slow_senders_are_spilled_even_for_their_own_tenant() {
    let (mut ledger, holders) = ledger_of_steady_senders(LIMITS_WITH_SPILLING, 1, at(0));
    assert_eq!(ledger.rebalance(at(1)).to_spill, holders[..2]);
}

#[test]
fn fast_senders_are_spilled_only_for_a_tenant_that_holds_less() {
    let (mut ledger, holders) = ledger_of_steady_senders(LIMITS_WITH_SPILLING, 1, at(0));
    holders.iter().for_each(|id| ledger.set_lagging(*id, false));
    assert_eq!(ledger.rebalance(at(1)), Changes::default());
    let light = ledger.register(tenant(9));
    assert!(!ledger.grow(light, CHUNK));
    assert_eq!(ledger.rebalance(at(1)).to_spill, holders[..2]);
}

#[test]
fn without_spilling_one_eviction_frees_a_slot_that_stays_free_for_light_tenants() {
    for heavy_tenants in [1, 2] {
        let (mut ledger, holders) = ledger_of_steady_senders(LIMITS, heavy_tenants, at(0));
        for now in [0, 1_000] {
            assert_eq!(ledger.rebalance(at(now)), Changes::default(), "equals do not evict each other");
        }
        assert!(ledger.starved_tenant(at(1_000), at(1_000)).is_some());
        let mut evicted = Vec::new();
        for _ in 0..5 {
            let light = ledger.register(tenant(9));
            assert!(!ledger.grow(light, CHUNK));
            let (first, later) = (ledger.rebalance(at(1_000)), ledger.rebalance(at(1_200)));
            assert_eq!(([first.granted, later.granted].concat(), first.evicted), (vec![light], vec![]));
            evicted.extend(later.evicted);
            ledger.release(light);
            assert_eq!(ledger.rebalance(at(1_200)), Changes::default());
        }
        assert!(evicted.len() == 1 && holders.contains(&evicted[0]), "{evicted:?}");
    }
}

#[test]
fn paused_upload_of_a_light_tenant_is_not_evicted_for_a_heavy_one() {
    let (mut ledger, holders) = ledger_of_steady_senders(LIMITS, 1, at(60_000));
    let light = ledger.register(tenant(9));
    assert!(!ledger.grow(light, CHUNK));
    ledger.release(holders[0]);
    assert_eq!(ledger.rebalance(at(0)).granted, [light]);
    ledger.mark_idle(light, at(0));
    assert_eq!(ledger.rebalance(at(60_000)), Changes::default());
}

/// Randomised model test. The totals stay correct and within the limits, every body is eventually served, and
/// nothing is left over.
#[test]
fn random_operations_keep_totals_and_serve_all() {
    for seed in 0..300 {
        let random = SeededRandom::shared(seed);
        let pick = |n: usize| random.u32() as usize % n.max(1);
        let spill = SpillLimits { bytes: [0, 3 * CHUNK, 256 * KIB][seed as usize % 3], ..SPILL };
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
        let totals = (
            ledger.small_used,
            ledger.growing_used,
            ledger.slots_used,
            ledger.spill_used,
            ledger.pending_spills.len(),
        );
        assert_eq!(totals, (0, 0, 0, 0, 0), "seed {seed}");
        assert!(ledger.idle.is_empty() && ledger.holdings.is_empty() && !ledger.has_waiters(), "seed {seed}");
    }
}

#[derive(PartialEq, Clone, Copy)]
enum State {
    Active,
    Waiting,
    Spilling,
    Complete,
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
    /// Applies one action to a body: 0 adds one, 1-3 grow it, 4-5 mark it idle, 6 marks it active, 7 finishes
    /// its chunk or spill, and 8 releases it.
    fn apply(&mut self, action: usize, index: usize, bytes: usize, now: Duration) {
        if action == 0 || self.bodies.is_empty() {
            let id = self.ledger.register(tenant(bytes as u128 % 3));
            self.ledger.set_lagging(id, bytes.is_multiple_of(2));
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
            (4..=5, State::Active | State::Spilling) => self.ledger.mark_idle(body.id, now),
            (6, State::Active | State::Spilling) => {
                self.ledger.mark_active(body.id, bytes.is_multiple_of(3), now);
                body.state = State::Active;
            }
            (7, State::Active) => {
                self.ledger.spill_restored(body.id);
                self.ledger.mark_complete(body.id);
                body.state = State::Complete;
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
