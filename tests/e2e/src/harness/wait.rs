//! Polling for conditions, with timeouts.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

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

/// Polls `check` until it succeeds. Panics with its last error once `timeout` has passed.
pub fn eventually<T>(
    description: &str,
    timeout: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> T {
    let watch = Stopwatch::start();
    loop {
        match check() {
            Ok(found) => return found,
            Err(reason) if watch.elapsed() > timeout => {
                panic!("{description}: timed out after {timeout:?}: {reason}")
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Waits until `count` has grown by `increase`. The timeout applies to each increase, because the total time
/// depends on the machine.
pub async fn wait_for_progress(description: &str, timeout: Duration, increase: u64, count: impl Fn() -> u64) {
    let initial = count();
    let mut last = initial;
    while last < initial + increase {
        let before = last;
        last = eventually_async(description, timeout, || async {
            let current = count();
            if current > before { Ok(current) } else { Err(format!("{} of {increase}", current - initial)) }
        })
        .await;
    }
}

/// The async version of [`eventually`].
pub async fn eventually_async<T, F, Fut>(description: &str, timeout: Duration, mut check: F) -> T
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T, String>>,
{
    let watch = Stopwatch::start();
    loop {
        match check().await {
            Ok(found) => return found,
            Err(reason) if watch.elapsed() > timeout => {
                panic!("{description}: timed out after {timeout:?}: {reason}")
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
