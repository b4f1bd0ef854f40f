//! Limits how many clusters and how much load run at once.

use std::io::Write;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Stopwatch, is_soak_run};

/// The machine's capacity, in mostly idle clusters.
const CAPACITY: u32 = 4;
static PERMITS: Semaphore = Semaphore::const_new(CAPACITY as usize);

/// For a test with a mostly idle cluster or a browser.
pub async fn cluster_permit() -> SemaphorePermit<'static> {
    acquire(1).await
}

/// For a test that keeps a core busy.
pub async fn load_permit() -> SemaphorePermit<'static> {
    acquire(CAPACITY / 2).await
}

/// For a busy test that, at full size, measures times or needs most of the memory or the disk.
pub async fn measurement_permit() -> SemaphorePermit<'static> {
    acquire(if is_soak_run() { CAPACITY } else { CAPACITY / 2 }).await
}

async fn acquire(count: u32) -> SemaphorePermit<'static> {
    let watch = Stopwatch::start();
    let permit = PERMITS.acquire_many(count).await.unwrap();
    if watch.seconds() >= 1.0 {
        // `scripts/test-steps.sh` subtracts this from the test's time. The test runner would capture `eprintln`.
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        let line = format!("test {name} waited {:.0} s for a permit\n", watch.seconds());
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    permit
}
