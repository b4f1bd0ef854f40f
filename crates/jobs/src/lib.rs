//! The contract for background jobs in the master, the filer and the volume server.
//!
//! A [`Job`] does one round of work and returns what should happen [`Next`]. The service's [`JobBoard`] runs
//! the loop around it: it pauses between runs, retries and logs failures, stops the job at shutdown, and
//! keeps the status that `hay job list` shows.
//!
//! Scheduling uses only tokio's timer and no randomness, so simulations stay deterministic.

#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::jobs::{BackgroundJob, BackgroundJobState};
use parking_lot::Mutex;
use tokio::sync::watch;

/// A recurring background task.
///
/// At shutdown the job's future is dropped at any `await`. A job must therefore leave nothing behind that the
/// next start does not clean up.
pub trait Job: Send + 'static {
    /// The name in logs and in `hay job list`, in kebab case. Unique within a service.
    const NAME: &'static str;

    type Error: Display + Send;

    /// Does one round of work. The first run starts at once.
    fn run(&mut self, progress: &Progress) -> impl Future<Output = Result<Next, Self::Error>> + Send;

    /// Resolves when there may be new work, which ends [`Next::Idle`] and [`Next::Standby`] early.
    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// The delay before the next run, after `failures` consecutive failed runs (at least 1).
    fn retry_delay(&self, _failures: u32) -> Duration {
        Duration::from_secs(1)
    }
}

/// When a job runs again. `Duration::MAX` waits for [`Job::wakeup`] alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// More work is ready. The job runs again after yielding to other tasks.
    Continue,
    /// More work is ready, but the job first pauses for this long to leave capacity to requests.
    Throttle(Duration),
    /// No work is left. The job runs again after this long, or on a wakeup.
    Idle(Duration),
    /// Another server is responsible for this job. The job checks again after this long, or on a wakeup.
    Standby(Duration),
}

/// Lets a long run report what it is doing.
#[derive(Clone)]
pub struct Progress(Arc<Mutex<BackgroundJob>>);

impl Progress {
    /// Creates the status of a job that has not run. Tests use this to call [`Job::run`] directly.
    pub fn new(name: &str) -> Self {
        Self(Arc::new(Mutex::new(BackgroundJob {
            name: name.to_owned(),
            state: BackgroundJobState::Idle,
            detail: None,
            runs: 0,
            failures: 0,
            last_success_ms: None,
            error: None,
        })))
    }

    /// Describes the current work, such as `compacting volume 3`. Cleared when no work is left.
    pub fn set_detail(&self, detail: impl Into<String>) {
        self.0.lock().detail = Some(detail.into());
    }

    /// Sleeps in the middle of a run, and shows the job as throttled meanwhile.
    pub async fn throttle(&self, pause: Duration) {
        self.set_state(BackgroundJobState::Throttled);
        tokio::time::sleep(pause).await;
        self.set_state(BackgroundJobState::Busy);
    }

    fn set_state(&self, state: BackgroundJobState) {
        self.0.lock().state = state;
    }

    fn record_success(&self, next: Next, now_ms: u64) {
        let mut status = self.0.lock();
        status.error = None;
        status.state = match next {
            Next::Continue => BackgroundJobState::Busy,
            Next::Throttle(_) => BackgroundJobState::Throttled,
            Next::Idle(_) => BackgroundJobState::Idle,
            Next::Standby(_) => BackgroundJobState::Standby,
        };
        if matches!(next, Next::Idle(_) | Next::Standby(_)) {
            status.detail = None;
        }
        if !matches!(next, Next::Standby(_)) {
            status.runs += 1;
            status.last_success_ms = Some(now_ms);
        }
    }

    /// Returns false if the previous run failed with the same error.
    fn record_failure(&self, error: &str) -> bool {
        let mut status = self.0.lock();
        status.state = BackgroundJobState::Failed;
        status.detail = None;
        status.runs += 1;
        status.failures += 1;
        status.error.replace(error.to_owned()).as_deref() != Some(error)
    }
}

/// Runs the background jobs of one service and keeps their status. Clones share the status.
#[derive(Clone)]
pub struct JobBoard {
    clock: SharedClock,
    jobs: Arc<Mutex<Vec<Progress>>>,
}

impl JobBoard {
    pub fn new(clock: SharedClock) -> Self {
        Self { clock, jobs: Arc::default() }
    }

    /// Registers `job` and returns its loop, for the caller to spawn. The loop ends when `stop` becomes true or
    /// its sender is dropped.
    pub fn run<J: Job>(
        &self,
        job: J,
        mut stop: watch::Receiver<bool>,
    ) -> impl Future<Output = ()> + Send + use<J> {
        let progress = Progress::new(J::NAME);
        self.jobs.lock().push(progress.clone());
        let runs = Box::pin(repeat(job, progress, self.clock.clone()));
        async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => {}
                () = runs => {}
            }
        }
    }

    /// Returns the status of every job, in the order of registration.
    pub fn status(&self) -> Vec<BackgroundJob> {
        self.jobs.lock().iter().map(|progress| progress.0.lock().clone()).collect()
    }
}

async fn repeat<J: Job>(mut job: J, progress: Progress, clock: SharedClock) {
    // The label is not `job`, which Prometheus sets itself.
    let runs_total = metrics::counter!("hay_job_runs_total", "name" => J::NAME);
    let failures_total = metrics::counter!("hay_job_failures_total", "name" => J::NAME);
    // A count instead of a flag, because each tier directory of a process runs its own jobs.
    let failing = metrics::gauge!("hay_jobs_failing", "name" => J::NAME);
    let mut failures = 0u32;
    loop {
        progress.set_state(BackgroundJobState::Busy);
        let next = match job.run(&progress).await.map_err(|error| error.to_string()) {
            Ok(next) => next,
            Err(error) => {
                runs_total.increment(1);
                failures_total.increment(1);
                failing.increment(u8::from(failures == 0));
                failures = failures.saturating_add(1);
                // A lasting fault is logged once. `hay job list` shows it until it ends.
                if progress.record_failure(&error) {
                    tracing::warn!(job = J::NAME, %error, "background job failed");
                }
                tokio::time::sleep(job.retry_delay(failures)).await;
                continue;
            }
        };
        if failures > 0 {
            tracing::info!(job = J::NAME, failures, "background job recovered");
            failing.decrement(1);
            failures = 0;
        }
        runs_total.increment(u64::from(!matches!(next, Next::Standby(_))));
        progress.record_success(next, clock.wall_ms());
        match next {
            Next::Continue => tokio::task::yield_now().await,
            Next::Throttle(pause) => tokio::time::sleep(pause).await,
            Next::Idle(interval) | Next::Standby(interval) => {
                // Both a timeout and a wakeup start the next run.
                let _ = tokio::time::timeout(interval, job.wakeup()).await;
            }
        }
    }
}
