//! The loop of a following mirror: reads the source's change feed, and runs a round for the changed paths.

mod feed;
mod hold;
mod jobs;
mod renaming;
mod rounds;

use std::convert::Infallible;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_transfer_types::{Error, ErrorKind};

use super::background::Background;
use super::events::{Event, Observer, Status, Stop};
use super::pair::{Mirror, Settings};
use super::position;
use super::site::Site;
use super::state::{Endpoint, StateFile};
use crate::limits::{
    MIRROR_FAILURES_REPORTED_MAX, MIRROR_POLL_WAIT, MIRROR_RETRY_DELAY_MAX, MIRROR_RETRY_DELAY_MIN,
};
use crate::plan::backlog::Backlog;
use crate::plan::bases::Bases;
use crate::plan::young_files::YoungFiles;

/// The arguments of a following mirror.
pub struct Follow {
    pub source: Site,
    pub target: Site,
    pub settings: Settings,
    pub clock: SharedClock,
    pub file: StateFile,
    /// Whether to start although the source may be older than the target.
    pub accepts_restored_source: bool,
}

impl Follow {
    /// Keeps the target up to date, and returns only when an operator is needed.
    pub async fn run<O: Observer>(mut self, observer: &mut O) -> Stop<O::Error> {
        let started_ms = self.clock.wall_ms();
        let mirror = loop {
            match self.connect().await {
                Ok(mirror) => break mirror,
                Err(stop) => {
                    if let Err(stop) = wait_out(stop, observer).await {
                        return stop;
                    }
                }
            }
        };
        let background = Background::new(&mirror);
        let mut follower = Follower::new(&mirror, &background, observer, self.file, started_ms);
        let Err(stop) = tokio::select! {
            stopped = Box::pin(follower.run()) => stopped,
            never = background.run() => Ok(never),
        };
        stop
    }

    async fn connect<E>(&mut self) -> Result<Mirror, Stop<E>> {
        let identify = async |site: &Site| {
            let caller = site.client.whoami().await.map_err(|error| site.error(error))?;
            Ok::<_, Error>(Endpoint { tenant: caller.tenant.to_string(), path: site.root.absolute() })
        };
        let Self { source, target, settings, clock, file, .. } = self;
        let mirror = Mirror::connect(source.clone(), target.clone(), settings.clone(), clock.clone()).await?;
        file.bind(identify(&mirror.source).await?, identify(&mirror.target).await?)?;
        let claim = mirror.claim.as_ref().map_err(|refusal| Stop::<E>::Refused(refusal.clone()))?;
        if self.accepts_restored_source {
            file.state.cursor = None;
        } else {
            position::check(&mirror, &file.state).await?;
        }
        hold::take::<E>(claim, &mirror.target).await?;
        Ok(mirror)
    }
}

/// Pauses after an error that can pass, and returns any other.
async fn wait_out<O: Observer>(stop: Stop<O::Error>, observer: &mut O) -> Result<(), Stop<O::Error>> {
    match stop {
        Stop::Failed(error) if !needs_operator(&error) => observer.observe(Event::Interrupted(&error)),
        stop => return Err(stop),
    }
    tokio::time::sleep(MIRROR_RETRY_DELAY_MIN).await;
    Ok(())
}

fn needs_operator(error: &Error) -> bool {
    matches!(
        error.kind,
        ErrorKind::Usage
            | ErrorKind::Local
            | ErrorKind::Http(401 | 403 | 404)
            | ErrorKind::Server(
                ErrorCode::Unauthenticated
                    | ErrorCode::Forbidden
                    | ErrorCode::NotFound
                    | ErrorCode::NotDirectory
                    | ErrorCode::InvalidArgument
                    | ErrorCode::LinkRevoked
                    | ErrorCode::LinkDangling
            )
    )
}

/// What the mirror knows of the position in the target.
#[derive(Default)]
struct Position {
    /// When it was last written or refused, by the monotonic clock.
    attempted_at: Option<Duration>,
    is_refused: bool,
    /// Whether changes have been read since.
    is_outdated: bool,
}

struct Follower<'m, O> {
    mirror: &'m Mirror,
    background: &'m Background<'m>,
    observer: &'m mut O,
    file: StateFile,
    backlog: Backlog,
    bases: Bases,
    young: YoungFiles,
    started_ms: u64,
    /// All changes before this time have been read from the feed.
    read_until_ms: u64,
    position: Position,
    /// Whether something has happened since the last report of the status.
    is_report_due: bool,
    /// Set from an error until the end of the next round.
    is_interrupted: bool,
    /// Counted by each comparison of everything, and estimated in between. A percentage of deletions refers to it.
    target_files: usize,
    retry_delay: Duration,
    /// By the monotonic clock.
    retry_at: Option<Duration>,
    /// How long the last round ran, if it was interrupted.
    wasted: Duration,
}

impl<'m, O: Observer> Follower<'m, O> {
    fn new(
        mirror: &'m Mirror,
        background: &'m Background<'m>,
        observer: &'m mut O,
        file: StateFile,
        started_ms: u64,
    ) -> Self {
        let mut backlog = Backlog::default();
        backlog.compare_everything(started_ms);
        Self {
            mirror,
            background,
            observer,
            file,
            backlog,
            bases: Bases::default(),
            young: YoungFiles::default(),
            started_ms,
            read_until_ms: started_ms,
            position: Position::default(),
            is_report_due: false,
            is_interrupted: false,
            target_files: 0,
            retry_delay: MIRROR_RETRY_DELAY_MIN,
            retry_at: None,
            wasted: Duration::ZERO,
        }
    }

    async fn run(&mut self) -> Result<Infallible, Stop<O::Error>> {
        loop {
            if let Err(stop) = self.advance().await {
                // The source may come back restored, which only the feed reveals.
                self.background.pause();
                self.is_interrupted = true;
                wait_out(stop, self.observer).await?;
                // A fault at the end of a long listing must not keep both stores busy.
                tokio::time::sleep(std::mem::take(&mut self.wasted).min(MIRROR_RETRY_DELAY_MAX)).await;
            }
        }
    }

    /// Waits for changes or for the end of a large copy, and runs a round.
    async fn advance(&mut self) -> Result<(), Stop<O::Error>> {
        let clock = &self.mirror.clock;
        let failing = self.backlog.failures().len();
        self.wait_for_work().await?;
        let is_retry = self.retry_at.take_if(|due| *due <= clock.monotonic()).is_some();
        if is_retry {
            self.backlog.retry();
        }
        let status = self.status();
        self.observer.observe(Event::Measured(&status));
        self.repeat_renames().await?;

        let mut hints = self.backlog.take();
        self.withdraw_jobs(&mut hints);
        let started = clock.monotonic();
        let finished = self.run_round(&hints).await;
        self.file.save()?;
        match finished {
            Ok(failures) => {
                let queue = self.background.queue();
                self.backlog.finish(&hints, failures, |path| queue.contains(path));
            }
            Err(stop) => {
                self.backlog.put_back(hints);
                self.wasted = clock.monotonic() - started;
                return Err(stop);
            }
        }
        self.schedule_retry(is_retry, failing);
        self.is_report_due |= std::mem::take(&mut self.is_interrupted) || !hints.is_empty();
        Ok(())
    }

    /// Takes the results of large copies and the new changes. Waits if there is nothing else to do.
    async fn wait_for_work(&mut self) -> Result<(), Stop<O::Error>> {
        let background = self.background;
        self.take_results().await?;
        if self.backlog.hints().is_empty() && !self.is_report_due && !self.is_interrupted {
            let now = self.mirror.clock.monotonic();
            let until_retry = self.retry_at.map_or(MIRROR_POLL_WAIT, |due| due.saturating_sub(now));
            tokio::select! {
                read = self.read_feed(until_retry.min(MIRROR_POLL_WAIT)) => return self.check_if_idle(read).await,
                () = background.wait_for_results() => {}
            }
            self.take_results().await?;
        }
        // The status follows this read, so that it covers the changes that were made during the last round.
        self.read_feed(Duration::ZERO).await?;
        if !self.is_interrupted && std::mem::take(&mut self.is_report_due) {
            let status = self.status();
            self.observer.report(&status).map_err(Stop::Observer)?;
        }
        Ok(())
    }

    /// An idle mirror has no write whose refusal would reveal that it has lost its fence.
    async fn check_if_idle(&self, read: Result<(), Stop<O::Error>>) -> Result<(), Stop<O::Error>> {
        read?;
        if self.backlog.hints().is_empty() { hold::check(&self.mirror.target).await } else { Ok(()) }
    }

    fn status(&self) -> Status {
        let oldest_ms = self.backlog.oldest_ms().into_iter().chain(self.background.queue().oldest_ms()).min();
        // What the first comparison has found to be missing is of unknown age.
        let is_known = oldest_ms.is_none_or(|oldest_ms| oldest_ms > self.started_ms);
        let until_ms = oldest_ms.map_or(self.read_until_ms, |oldest_ms| oldest_ms.min(self.read_until_ms));
        let failures = self.backlog.failures();
        Status {
            oldest_ms,
            complete_until_ms: is_known.then_some(until_ms),
            failing: failures.len(),
            failing_paths: failures.keys().take(MIRROR_FAILURES_REPORTED_MAX).cloned().collect(),
        }
    }

    /// Backs off while retries achieve nothing. `failing` is the number of failures before the round.
    fn schedule_retry(&mut self, was_retry: bool, failing: usize) {
        if self.backlog.failures().len() < failing {
            self.retry_delay = MIRROR_RETRY_DELAY_MIN;
        } else if was_retry {
            self.retry_delay = (self.retry_delay * 2).min(MIRROR_RETRY_DELAY_MAX);
        }
        let due = self.retry_at.unwrap_or(self.mirror.clock.monotonic() + self.retry_delay);
        self.retry_at = self.backlog.needs_retry().then_some(due);
    }

    /// Looks for a cause of failures that concerns the whole target.
    async fn check_target(&self) -> Result<(), Stop<O::Error>> {
        self.mirror.target.check_root().await?;
        hold::check(&self.mirror.target).await
    }
}
