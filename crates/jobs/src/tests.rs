//! The tests run on tokio's paused clock, which advances only while every task waits.

use std::collections::VecDeque;

use hay_common::clock::ManualClock;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the scripted results in order, and then never finishes its run.
struct Scripted {
    results: VecDeque<Result<Next, &'static str>>,
    wakeup: Arc<Notify>,
}

impl Job for Scripted {
    const NAME: &'static str = "scripted";
    type Error = &'static str;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Self::Error> {
        progress.set_detail("working");
        match self.results.pop_front() {
            Some(result) => result,
            None => std::future::pending().await,
        }
    }

    async fn wakeup(&mut self) {
        self.wakeup.notified().await;
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        MINUTE * failures
    }
}

struct Running {
    board: JobBoard,
    wakeup: Arc<Notify>,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Running {
    fn start(results: &[Result<Next, &'static str>]) -> Self {
        let (board, wakeup) = (JobBoard::new(ManualClock::at(7)), Arc::new(Notify::new()));
        let (stop, stopped) = watch::channel(false);
        let job = Scripted { results: results.iter().copied().collect(), wakeup: wakeup.clone() };
        let task = tokio::spawn(board.run(job, stopped));
        Self { board, wakeup, stop, task }
    }

    async fn status_after(&self, seconds: u64) -> BackgroundJob {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        self.board.status().remove(0)
    }
}

#[tokio::test(start_paused = true)]
async fn wakeup_ends_idle_and_standby_but_not_throttling() {
    let results =
        [Next::Standby(Duration::MAX), Next::Continue, Next::Throttle(MINUTE), Next::Idle(Duration::MAX)];
    let job = Running::start(&results.map(Ok));
    let status = job.status_after(3600).await;
    assert_eq!((status.state, status.runs, status.last_success_ms), (BackgroundJobState::Standby, 0, None));

    job.wakeup.notify_waiters();
    assert_eq!(job.status_after(1).await.runs, 2);
    job.wakeup.notify_waiters();
    let status = job.status_after(1).await;
    assert_eq!((status.state, status.detail.as_deref()), (BackgroundJobState::Throttled, Some("working")));

    let status = job.status_after(60).await;
    assert_eq!((status.state, status.runs, status.detail), (BackgroundJobState::Idle, 3, None));
    job.wakeup.notify_waiters();
    assert_eq!(job.status_after(1).await.state, BackgroundJobState::Busy);
}

#[tokio::test(start_paused = true)]
async fn failures_back_off_and_are_shown_until_a_run_succeeds() {
    let job = Running::start(&[Err("disk full"), Err("timeout"), Ok(Next::Idle(MINUTE)), Err("again")]);
    let status = job.status_after(1).await;
    assert_eq!((status.state, status.error.as_deref()), (BackgroundJobState::Failed, Some("disk full")));

    // The second run starts after one minute, and the third two minutes later.
    let status = job.status_after(170).await;
    assert_eq!((status.failures, status.error.as_deref()), (2, Some("timeout")));
    let status = job.status_after(10).await;
    assert_eq!(
        (status.state, status.error, status.last_success_ms),
        (BackgroundJobState::Idle, None, Some(7))
    );

    // The success has reset the backoff to one minute.
    assert_eq!(job.status_after(60).await.failures, 3);
    assert_eq!(job.status_after(60).await.state, BackgroundJobState::Busy);
}

#[tokio::test(start_paused = true)]
async fn shutdown_interrupts_a_run() {
    let job = Running::start(&[]);
    assert_eq!(job.status_after(1).await.state, BackgroundJobState::Busy);
    job.stop.send_replace(true);
    tokio::time::timeout(MINUTE, job.task).await.unwrap().unwrap();
}
