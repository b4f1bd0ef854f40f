//! Runs test code as a request of a tenant, and checks that a pool is shared fairly.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::clock::{Clock, SharedClock};
use hay_common::ids::TenantId;
use hay_fair::Owner;
use hay_rpc::{RequestContext, RequestId};

use super::{Admission, RequestKind};

struct RuntimeClock(tokio::time::Instant);

impl Clock for RuntimeClock {
    fn wall_ms(&self) -> u64 {
        self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Returns a clock that follows the runtime's timers, which a test can pause.
pub(crate) fn runtime_clock() -> SharedClock {
    Arc::new(RuntimeClock(tokio::time::sleep(Duration::ZERO).deadline()))
}

pub(crate) fn admission_of(tenant: u128, kind: RequestKind) -> Arc<Admission> {
    let admission = Admission::new(None, false, runtime_clock());
    admission.attribute(Owner::tenant(TenantId::from_random(tenant)), None, kind);
    admission
}

pub(crate) fn in_request<F: Future>(admission: Arc<Admission>, work: F) -> impl Future<Output = F::Output> {
    RequestContext::new(RequestId(1)).with_attachment(admission).scope(work)
}

pub(crate) fn as_tenant<F: Future>(tenant: u128, work: F) -> impl Future<Output = F::Output> {
    in_request(admission_of(tenant, RequestKind::Other), work)
}

/// How long a light tenant may wait for a pool that heavy tenants have filled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LightWait {
    Never,
    OneRelease,
}

/// Fills a pool with the clients of one heavy tenant and of two, which are first fast and then slow but steady.
/// Another tenant must be served within `light_wait`. The runtime's clock must be paused.
///
/// `take` acts for the current request, and returns `None` if it is refused.
pub(crate) async fn assert_pool_is_fair<Units>(light_wait: LightWait, take: impl AsyncFn() -> Option<Units>) {
    const HEAVY_CLIENTS: usize = 512;
    const LIGHT_TENANT: u128 = 9;
    // The longer time is that of a 64 KiB piece at 200 kB/s.
    for hold_time in [Duration::from_millis(2), Duration::from_millis(330)] {
        for heavy_tenants in [1, 2] {
            let holders = Cell::new(0);
            let heavy_client = async || {
                loop {
                    let units = take().await;
                    holders.set(holders.get() + usize::from(units.is_some()));
                    tokio::time::sleep(hold_time).await;
                    holders.set(holders.get() - usize::from(units.is_some()));
                }
            };
            let tenants = (1..=heavy_tenants).cycle().take(HEAVY_CLIENTS);
            let mut heavy: FuturesUnordered<_> =
                tenants.map(|tenant| as_tenant(tenant, heavy_client())).collect();
            let light = async {
                let case = format!("{heavy_tenants} heavy tenants hold units for {hold_time:?}");
                for _ in 0..3 {
                    tokio::time::sleep(hold_time * 3 / 2).await;
                    assert!(
                        (1..HEAVY_CLIENTS / 2).contains(&holders.get()),
                        "{case}, but {holders:?} hold any"
                    );
                    let clock = runtime_clock();
                    assert!(take().await.is_some(), "{case}, and the light tenant is refused");
                    let wait_max = if light_wait == LightWait::Never { Duration::ZERO } else { hold_time };
                    assert!(clock.monotonic() <= wait_max, "{case}, and the light tenant waits behind them");
                }
            };
            tokio::select! {
                biased;
                _ = heavy.next() => unreachable!("heavy clients never stop"),
                () = as_tenant(LIGHT_TENANT, light) => {}
            }
        }
    }
}
