//! Polling for conditions, with timeouts.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

/// The polling interval.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// Measures times for printing. Not for use in assertions.
pub struct Stopwatch(Instant);

impl Stopwatch {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    pub fn seconds(&self) -> f64 {
        self.0.elapsed().as_secs_f64()
    }
}

/// Polls `look` until it succeeds. Panics with its last error once `within` has passed.
pub fn eventually<T>(what: &str, within: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let watch = Stopwatch::start();
    loop {
        match look() {
            Ok(found) => return found,
            Err(reason) if watch.elapsed() > within => panic!("{what}: not within {within:?}: {reason}"),
            Err(_) => std::thread::sleep(LOOK_EVERY),
        }
    }
}

/// Waits until `count` has grown by `more`. The timeout applies to each increase, because the total time
/// depends on the machine.
pub async fn grows(what: &str, within: Duration, more: u64, count: impl Fn() -> u64) {
    let from = count();
    let mut last = from;
    while last < from + more {
        let before = last;
        last = eventually_async(what, within, || async {
            let now = count();
            if now > before { Ok(now) } else { Err(format!("{} of {more}", now - from)) }
        })
        .await;
    }
}

/// The async version of [`eventually`].
pub async fn eventually_async<T, F, Fut>(what: &str, within: Duration, mut look: F) -> T
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, String>>,
{
    let watch = Stopwatch::start();
    loop {
        match look().await {
            Ok(found) => return found,
            Err(reason) if watch.elapsed() > within => panic!("{what}: not within {within:?}: {reason}"),
            Err(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}
