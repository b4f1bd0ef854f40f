//! Waits for work that the masters do in the background, and shows its progress.

use std::io::IsTerminal;
use std::time::Duration;

use hay_command::{CommandError, Context, Progress};
use hay_common::text::escape_controls;
use hay_http_client::ApiError;
use tokio::signal::unix::{SignalKind, signal};

use crate::limits::{
    FOLLOW_NOTE_INTERVAL, FOLLOW_OUTAGE_MAX, FOLLOW_POLL_INTERVAL_MAX, FOLLOW_POLL_INTERVAL_MIN,
};

/// The result of one poll.
pub enum Poll<T> {
    Done(T),
    Running(Remaining),
}

/// The work that is left.
#[derive(Debug, Default)]
pub struct Remaining {
    /// For example, "3 volumes (2.0 GiB) left".
    pub summary: String,
    pub bytes: u64,
    /// Why the work does not advance.
    pub problem: Option<String>,
}

/// The texts of one wait.
pub struct Work<'a> {
    /// The label of the progress bar.
    pub label: &'static str,
    /// Printed when the wait begins.
    pub started: &'a str,
    /// Added to the error if the wait ends early. Says that the work continues, and how to stop it.
    pub continues: &'a str,
}

/// Polls until the work is done. Outlasts an election of the masters and a restart of the gateway.
pub async fn follow<T>(
    work: Work<'_>,
    context: &Context,
    poll: impl AsyncFnMut() -> Result<Poll<T>, ApiError>,
) -> Result<T, CommandError> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    context.out.note(work.started);
    let has_bar = !context.out.json() && std::io::stderr().is_terminal();
    let progress = if has_bar { Progress::new(work.label) } else { Progress::hidden() };
    let interrupted =
        || Err(CommandError { code: "interrupted".into(), ..CommandError::local("interrupted") });
    let result = tokio::select! {
        result = poll_until_done(poll, &progress, has_bar, context) => result,
        _ = interrupt.recv() => interrupted(),
        _ = terminate.recv() => interrupted(),
    };
    progress.finish();
    result
        .map_err(|error| CommandError { message: format!("{}; {}", error.message, work.continues), ..error })
}

async fn poll_until_done<T>(
    mut poll: impl AsyncFnMut() -> Result<Poll<T>, ApiError>,
    progress: &Progress,
    has_bar: bool,
    context: &Context,
) -> Result<T, CommandError> {
    let mut answered_at = context.clock.monotonic();
    let mut notes = Notes { last: String::new(), last_at: answered_at };
    let mut remaining_bytes = 0;
    loop {
        let asked_at = context.clock.monotonic();
        let polled = poll().await;
        let now = context.clock.monotonic();
        match polled {
            Ok(Poll::Done(result)) => return Ok(result),
            Ok(Poll::Running(remaining)) => {
                answered_at = now;
                // The total grows when more work turns up.
                progress.expect(remaining.bytes.saturating_sub(remaining_bytes));
                progress.advance(remaining_bytes.saturating_sub(remaining.bytes));
                remaining_bytes = remaining.bytes;
                if let Some(note) = notes.next(&remaining, has_bar, now) {
                    progress.suspend(|| context.out.note(note));
                }
            }
            // The client has already reported the cause.
            Err(error) if error.is_transient() && now.saturating_sub(answered_at) < FOLLOW_OUTAGE_MAX => {}
            Err(error) => return Err(error.into()),
        }
        // A poll can make the master leader examine every volume, so leave it most of the time for other work.
        let pause = now.saturating_sub(asked_at).saturating_mul(10);
        tokio::time::sleep(pause.clamp(FOLLOW_POLL_INTERVAL_MIN, FOLLOW_POLL_INTERVAL_MAX)).await;
    }
}

/// Chooses the lines that report progress and problems, so that they neither repeat nor flood a log.
struct Notes {
    last: String,
    last_at: Duration,
}

impl Notes {
    fn next(&mut self, remaining: &Remaining, has_bar: bool, now: Duration) -> Option<String> {
        let note = match &remaining.problem {
            Some(problem) => format!("{}; waiting: {}", remaining.summary, escape_controls(problem)),
            None if has_bar => return None,
            None => remaining.summary.clone(),
        };
        if note == self.last || now.saturating_sub(self.last_at) < FOLLOW_NOTE_INTERVAL {
            return None;
        }
        (self.last, self.last_at) = (note.clone(), now);
        Some(note)
    }
}

#[cfg(test)]
mod tests {
    use hay_command::Exit;

    use super::*;
    use crate::admin::testing::MockGateway;

    #[test]
    fn problem_is_shown_once_even_beside_a_progress_bar() {
        let mut notes = Notes { last: String::new(), last_at: Duration::ZERO };
        let mut note = |problem: Option<&str>, has_bar, intervals| {
            let remaining =
                Remaining { summary: "2 left".into(), bytes: 1, problem: problem.map(Into::into) };
            notes.next(&remaining, has_bar, FOLLOW_NOTE_INTERVAL * intervals)
        };
        assert_eq!(note(Some("brief"), true, 0), None);
        assert_eq!(note(None, true, 1), None);
        assert_eq!(note(Some("no space"), true, 2).unwrap(), "2 left; waiting: no space");
        assert_eq!(note(Some("no space"), true, 3), None);
        assert_eq!(note(None, false, 4).unwrap(), "2 left");
    }

    #[tokio::test]
    async fn wait_outlasts_an_outage_but_not_a_permanent_error() {
        let context = MockGateway::start([]).await.context();
        let mut statuses = [503, 502, 403].into_iter();
        let work = Work { label: "testing", started: "started", continues: "it continues" };
        let poll = async || Err::<Poll<()>, _>(ApiError::from_body(statuses.next().unwrap(), b""));
        let error = follow(work, &context, poll).await.unwrap_err();
        assert_eq!(error.exit, Exit::Denied);
        assert!(error.message.ends_with("; it continues"), "{}", error.message);
    }
}
