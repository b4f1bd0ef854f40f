//! The load generator: runs many workers on a few threads for one time slice. Each thread has its own runtime
//! and each worker its own connection, all set up before timing starts.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::clock::Clock;
use hdrhistogram::Histogram;

use super::content::VerifyError;

/// Highest latency that the histogram tracks. Longer ones are clamped to it.
const LATENCY_NS_MAX: u64 = 600_000_000_000;

/// A worker's failure. Any failure ends the run, because results with errors are meaningless.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The connection could not be established.
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, String),
    /// The connection broke.
    #[error("connection lost: {0}")]
    ConnectionLost(String),
    /// The server returned an error status.
    #[error("the server returned status {0}: {1}")]
    Refused(u16, String),
    /// The data read differs from the data written.
    #[error("object verification failed: {0}")]
    Verify(#[from] VerifyError),
    /// An in-process store or a disk failed.
    #[error("{0}")]
    Local(String),
    /// Threads or runtimes could not be created.
    #[error("cannot start the load client: {0}")]
    Start(String),
}

impl LoadError {
    /// Wraps a local error, including its chain of causes.
    pub fn local(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Local(format!("{:#}", anyhow::Error::new(error)))
    }
}

/// An operation that the workers repeat.
#[expect(
    async_fn_in_trait,
    reason = "a load runs on the thread that creates its futures, so they need no `Send`"
)]
pub trait Load: Sync {
    /// A worker's state between operations, such as a connection.
    type Session;
    /// Opens a session before timing starts.
    fn open(&self) -> impl Future<Output = Result<Self::Session, LoadError>>;
    /// Opens the sessions for one thread's workers. By default, each gets its own.
    async fn open_all(&self, workers: usize) -> Result<Vec<Self::Session>, LoadError> {
        let mut sessions = Vec::with_capacity(workers);
        for _ in 0..workers {
            sessions.push(self.open().await?);
        }
        Ok(sessions)
    }
    /// Performs one operation. `number` is unique to this call.
    fn execute(
        &self,
        session: &mut Self::Session,
        number: u64,
    ) -> impl Future<Output = Result<(), LoadError>>;
}

/// The limits and concurrency of a time slice.
#[derive(Debug, Clone, Copy)]
pub struct LoadLimits {
    /// The first operation's number.
    pub from: u64,
    /// Maximum number of operations.
    pub count_max: u64,
    /// No operation starts after this much time.
    pub time_max: Duration,
    /// Number of workers.
    pub concurrency: usize,
    /// Number of threads that the workers share.
    pub threads: usize,
}

/// The results of a time slice.
pub struct Measurement {
    /// Number of completed operations, which are exactly `from .. from + ops`.
    pub ops: u64,
    /// Time from the start until the last operation finished.
    pub elapsed: Duration,
    /// Latency of each operation, in nanoseconds.
    pub latency: Histogram<u64>,
}

impl Measurement {
    /// Operations per second.
    pub fn rate(&self) -> f64 {
        self.ops as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }
}

/// An empty histogram of latencies in nanoseconds.
pub fn latencies() -> Result<Histogram<u64>, LoadError> {
    Histogram::new_with_bounds(1_000, LATENCY_NS_MAX, 3).map_err(|e| LoadError::Start(e.to_string()))
}

/// Runs one time slice. Setting `stop` ends it early.
pub fn run<L: Load>(
    load: &L,
    limits: LoadLimits,
    clock: &dyn Clock,
    stop: &AtomicBool,
) -> Result<Measurement, LoadError> {
    let threads = limits.threads.clamp(1, limits.concurrency.max(1));
    let shared = Shared {
        limits,
        next: AtomicU64::new(0),
        barrier: Barrier::new(threads),
        failed: AtomicBool::new(false),
        clock,
        stop,
    };
    let results: Vec<Result<Measurement, LoadError>> = std::thread::scope(|scope| {
        let spawned: Vec<_> = (0..threads)
            .map(|thread| {
                let share = limits.concurrency / threads + usize::from(thread < limits.concurrency % threads);
                let shared = &shared;
                scope.spawn(move || run_thread(load, share, shared))
            })
            .collect();
        spawned
            .into_iter()
            .map(|thread| {
                thread.join().unwrap_or_else(|_| Err(LoadError::Start("a worker thread panicked".into())))
            })
            .collect()
    });
    let mut total = Measurement { ops: 0, elapsed: Duration::ZERO, latency: latencies()? };
    for result in results {
        let measurement = result?;
        total.ops += measurement.ops;
        total.elapsed = total.elapsed.max(measurement.elapsed);
        total.latency.add(&measurement.latency).map_err(|e| LoadError::Start(e.to_string()))?;
    }
    Ok(total)
}

struct Shared<'a> {
    limits: LoadLimits,
    next: AtomicU64,
    barrier: Barrier,
    failed: AtomicBool,
    clock: &'a dyn Clock,
    stop: &'a AtomicBool,
}

fn run_thread<L: Load>(load: &L, workers: usize, shared: &Shared<'_>) -> Result<Measurement, LoadError> {
    let opened = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| LoadError::Start(e.to_string()))
        .and_then(|runtime| {
            let sessions = runtime.block_on(load.open_all(workers))?;
            Ok((runtime, sessions))
        });
    // A thread that failed must still reach the barrier, or the others would wait forever.
    shared.barrier.wait();
    let (runtime, sessions) = opened?;
    let started = shared.clock.monotonic();
    let mut measurement = Measurement { ops: 0, elapsed: Duration::ZERO, latency: latencies()? };
    let outcome = runtime.block_on(async {
        let mut running: FuturesUnordered<_> =
            sessions.into_iter().map(|session| work(load, session, shared, started)).collect();
        let mut outcome = Ok(());
        while let Some(done) = running.next().await {
            match done {
                Ok(latency) => {
                    measurement.ops += latency.len();
                    if let Err(error) = measurement.latency.add(&latency) {
                        outcome = Err(LoadError::Start(error.to_string()));
                    }
                }
                Err(error) => {
                    shared.failed.store(true, Ordering::Relaxed);
                    outcome = Err(error);
                }
            }
        }
        outcome
    });
    measurement.elapsed = shared.clock.monotonic() - started;
    outcome.map(|()| measurement)
}

async fn work<L: Load>(
    load: &L,
    mut session: L::Session,
    shared: &Shared<'_>,
    started: Duration,
) -> Result<Histogram<u64>, LoadError> {
    let mut latency = latencies()?;
    let limits = shared.limits;
    loop {
        let op_started = shared.clock.monotonic();
        let is_stopped = shared.stop.load(Ordering::Relaxed) || shared.failed.load(Ordering::Relaxed);
        if is_stopped || op_started - started >= limits.time_max {
            return Ok(latency);
        }
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        if number >= limits.count_max {
            return Ok(latency);
        }
        load.execute(&mut session, limits.from + number).await?;
        let ns = (shared.clock.monotonic() - op_started).as_nanos();
        latency.saturating_record(u64::try_from(ns).unwrap_or(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::clock::SystemClock;
    use parking_lot::Mutex;

    struct RecordingLoad {
        seen: Mutex<Vec<u64>>,
        fail_at: u64,
    }

    impl Load for RecordingLoad {
        type Session = ();

        async fn open(&self) -> Result<(), LoadError> {
            Ok(())
        }

        async fn execute(&self, _: &mut (), number: u64) -> Result<(), LoadError> {
            tokio::task::yield_now().await;
            if number == self.fail_at {
                return Err(LoadError::ConnectionLost("injected".into()));
            }
            self.seen.lock().push(number);
            Ok(())
        }
    }

    fn limits(count_max: u64) -> LoadLimits {
        LoadLimits { from: 100, count_max, time_max: Duration::from_secs(600), concurrency: 5, threads: 2 }
    }

    #[test]
    fn each_operation_runs_once() {
        let load = RecordingLoad { seen: Mutex::default(), fail_at: u64::MAX };
        let measurement =
            run(&load, limits(1_000), SystemClock::shared().as_ref(), &AtomicBool::new(false)).unwrap();
        let mut seen = load.seen.into_inner();
        seen.sort_unstable();
        assert_eq!(seen, (100..1_100).collect::<Vec<_>>());
        assert_eq!((measurement.ops, measurement.latency.len()), (1_000, 1_000));
    }

    #[test]
    fn one_error_ends_the_run() {
        let load = RecordingLoad { seen: Mutex::default(), fail_at: 150 };
        let measurement =
            run(&load, limits(u64::MAX), SystemClock::shared().as_ref(), &AtomicBool::new(false));
        assert!(matches!(measurement, Err(LoadError::ConnectionLost(_))));
    }

    #[test]
    fn stop_flag_ends_the_run() {
        let load = RecordingLoad { seen: Mutex::default(), fail_at: u64::MAX };
        let measurement =
            run(&load, limits(u64::MAX), SystemClock::shared().as_ref(), &AtomicBool::new(true)).unwrap();
        assert_eq!(measurement.ops, 0);
    }
}
