//! The sharing rule, on a simulated clock.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use hay_common::clock::{Clock, ManualClock};
use hay_common::ids::TenantId;
use hay_common::random::SeededRandom;

use crate::{FairPool, Owner, Permit, PoolFull};

fn owner(tenant: u128, key: u64) -> Owner {
    Owner { tenant: Some(TenantId::from_random(tenant)), key }
}

fn take_all(pool: &FairPool, owner: Owner) -> Vec<Permit> {
    std::iter::from_fn(|| pool.try_take(owner, 1).ok()).collect()
}

type Waiting<'a> = Pin<Box<dyn Future<Output = Permit> + 'a>>;

fn poll(waiting: &mut Waiting<'_>) -> Option<Permit> {
    match waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(permit) => Some(permit),
        Poll::Pending => None,
    }
}

fn queue(pool: &FairPool, owner: Owner, units: usize) -> Waiting<'_> {
    let mut waiting: Waiting<'_> = Box::pin(pool.take(owner, units));
    assert!(poll(&mut waiting).is_none(), "the pool is full");
    waiting
}

#[test]
fn each_tenant_gets_its_equal_share_of_a_pool_that_others_have_filled() {
    let pool = FairPool::elastic(120, 360, ManualClock::at(0));
    let held: Vec<_> = (1..=6).map(|tenant| take_all(&pool, owner(tenant, 0))).collect();
    assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [120, 60, 40, 30, 24, 20]);
    drop(held);
    assert_eq!((pool.status().held, pool.status().tenants), (0, 0));
}

#[test]
fn heavy_tenants_leave_some_of_a_small_reserve_and_never_exceed_it() {
    let pool = FairPool::elastic(1000, 1000, ManualClock::at(0));
    let held: Vec<_> = (1..=50).map(|tenant| take_all(&pool, owner(tenant, 0))).collect();
    assert!(held[..7].iter().all(|permits| !permits.is_empty()));
    assert_eq!(pool.status().held, 2000);
}

#[test]
fn busy_key_leaves_its_tenants_other_keys_a_part_that_more_keys_do_not_raise() {
    let pool = FairPool::elastic(64, 192, ManualClock::at(0));
    let busy = take_all(&pool, owner(1, 1));
    let others: Vec<_> = (2..100).flat_map(|key| take_all(&pool, owner(1, key))).collect();
    assert_eq!((busy.len(), others.len()), (64, 8));
    assert_eq!(take_all(&pool, owner(2, 1)).len(), 32);
}

#[test]
fn cancelled_waits_lose_no_units() {
    let pool = FairPool::strict(2, ManualClock::at(0));
    let held = pool.try_take(owner(1, 0), 100).unwrap();
    assert_eq!(held.units(), 2, "a request is reduced to the capacity");
    let (early, granted, mut last) =
        (queue(&pool, owner(2, 0), 2), queue(&pool, owner(2, 0), 2), queue(&pool, owner(2, 0), 2));
    drop(early);
    drop(held);
    assert!(poll(&mut last).is_none());
    drop(granted);
    drop(poll(&mut last).unwrap());
    let status = pool.status();
    assert_eq!((status.held, status.waiting, status.tenants), (0, 0, 0));
}

#[test]
fn small_requests_do_not_starve_a_large_one() {
    let pool = FairPool::strict(4, ManualClock::at(0));
    let mut held = pool.try_take(owner(1, 0), 4).unwrap();
    let mut small = queue(&pool, owner(1, 0), 1);
    let mut large = queue(&pool, owner(2, 0), 3);
    held.shrink_to(2);
    assert!(poll(&mut small).is_none() && pool.try_take(owner(1, 0), 1).is_err());
    held.shrink_to(1);
    assert!(poll(&mut large).is_some());
}

#[test]
fn keys_of_one_tenant_take_turns() {
    let pool = FairPool::strict(1, ManualClock::at(0));
    let held = pool.try_take(owner(1, 1), 1).unwrap();
    let mut backlog: Vec<_> = (0..5).map(|_| queue(&pool, owner(1, 1), 1)).collect();
    let mut other = queue(&pool, owner(1, 2), 1);
    drop(held);
    drop(poll(&mut backlog[0]).unwrap());
    assert!(poll(&mut other).is_some());
}

#[tokio::test(start_paused = true)]
async fn bounded_wait_refuses_only_the_tenant_with_the_backlog() {
    let pool = FairPool::strict(2, ManualClock::at(0));
    let held = take_all(&pool, owner(1, 0));
    let _backlog = [queue(&pool, owner(1, 0), 1), queue(&pool, owner(1, 0), 1)];
    let timeout = Duration::from_secs(2);
    let take =
        |tenant, patience| tokio::time::timeout(patience, pool.take_within(owner(tenant, 0), 1, timeout));
    assert!(matches!(take(1, Duration::ZERO).await, Ok(Err(PoolFull))), "it is refused at once");
    assert!(take(2, timeout / 2).await.is_err(), "it still waits");
    assert!(matches!(take(2, timeout * 2).await, Ok(Err(PoolFull))));
    let (admitted, ()) = tokio::join!(pool.take_within(owner(2, 0), 1, timeout), async { drop(held) });
    assert!(admitted.is_ok());
}

/// A tenant whose clients each repeat a request that holds one unit for about `hold_ms`.
struct Load {
    clients: usize,
    hold_ms: u64,
}

#[derive(Default, Debug)]
struct Outcome {
    held_ms: u64,
    wait_ms_max: u64,
}

enum Client<'a> {
    Waiting { since_ms: u64, wait: Waiting<'a> },
    Holding { until_ms: u64, _permit: Permit },
}

/// Runs the loads against a strict pool for a simulated minute, in steps of a millisecond.
fn simulate(capacity: usize, loads: &[Load]) -> Vec<Outcome> {
    let (clock, random) = (ManualClock::at(0), SeededRandom::shared(1));
    let pool = FairPool::strict(capacity, Arc::clone(&clock) as _);
    let start = |tenant: usize, since_ms| {
        let wait: Waiting<'_> = Box::pin(pool.take(owner(tenant as u128, 0), 1));
        Client::Waiting { since_ms, wait }
    };
    let tenants =
        loads.iter().enumerate().flat_map(|(tenant, load)| std::iter::repeat_n(tenant, load.clients));
    let mut clients: Vec<_> = tenants.map(|tenant| (tenant, start(tenant, 0))).collect();
    let mut outcomes: Vec<Outcome> = loads.iter().map(|_| Outcome::default()).collect();
    while clock.wall_ms() < 60_000 {
        let now_ms = clock.wall_ms();
        for (tenant, client) in &mut clients {
            if matches!(client, Client::Holding { until_ms, .. } if *until_ms <= now_ms) {
                *client = start(*tenant, now_ms);
            }
            if let Client::Waiting { since_ms, wait } = client
                && let Some(permit) = poll(wait)
            {
                let hold_ms = loads[*tenant].hold_ms - random.u64() % (loads[*tenant].hold_ms / 5 + 1);
                let outcome = &mut outcomes[*tenant];
                outcome.held_ms += hold_ms;
                outcome.wait_ms_max = outcome.wait_ms_max.max(now_ms - *since_ms);
                *client = Client::Holding { until_ms: now_ms + hold_ms, _permit: permit };
            }
        }
        assert!(pool.status().held <= capacity);
        clock.advance(Duration::from_millis(1));
    }
    outcomes
}

#[test]
fn one_tenant_uses_an_idle_pool_fully() {
    let outcomes = simulate(4, &[Load { clients: 16, hold_ms: 100 }]);
    assert!(outcomes[0].held_ms >= 4 * 59_000, "{outcomes:?}");
}

#[test]
fn light_tenant_waits_for_no_backlog_of_one_or_two_heavy_tenants() {
    for heavy_tenants in [1, 2] {
        let mut loads: Vec<_> = (0..heavy_tenants).map(|_| Load { clients: 40, hold_ms: 100 }).collect();
        loads.push(Load { clients: 1, hold_ms: 2 });
        let outcomes = simulate(4, &loads);
        assert!(outcomes[heavy_tenants].wait_ms_max <= 102, "it waits for one release: {outcomes:?}");
        assert!(outcomes[0].wait_ms_max > 500, "{outcomes:?}");
    }
}

#[test]
fn tenants_get_equal_time_whatever_the_length_and_number_of_their_requests() {
    for capacity in [1, 4] {
        let outcomes =
            simulate(capacity, &[Load { clients: 40, hold_ms: 200 }, Load { clients: 8, hold_ms: 20 }]);
        let (long, short) = (outcomes[0].held_ms, outcomes[1].held_ms);
        assert!(long.abs_diff(short) < long / 8, "{outcomes:?}");
    }
}
