//! Timeouts that stand still while their future waits for a lookup.
//!
//! The lookup happens deep inside a client library, but in the caller's task. It therefore sets a task-local flag each
//! time that it is polled and is not ready.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use hay_common::clock::SharedClock;
use tokio::time::sleep;

use crate::limits::RECHECK_INTERVAL;

tokio::task_local! {
    static AWAITS_LOOKUP: Cell<bool>;
}

/// The error of [`crate::timeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

fn report_lookup() {
    // The caller may have no timeout.
    let _ = AWAITS_LOOKUP.try_with(|flag| flag.set(true));
}

/// Polls `future`, and returns whether it met an unfinished lookup. Enclosing timeouts learn that too.
fn poll_observed<F: Future>(future: Pin<&mut F>, context: &mut Context<'_>) -> (Poll<F::Output>, bool) {
    let observe = || (future.poll(context), AWAITS_LOOKUP.with(Cell::get));
    let (poll, awaits_lookup) = AWAITS_LOOKUP.sync_scope(Cell::new(false), observe);
    if awaits_lookup {
        report_lookup();
    }
    (poll, awaits_lookup)
}

/// Stops the enclosing timeouts until `lookup` ends. It must have a time limit of its own.
pub(crate) async fn uncounted<F: Future>(lookup: F) -> F::Output {
    let mut lookup = pin!(lookup);
    poll_fn(|context| {
        let poll = lookup.as_mut().poll(context);
        if poll.is_pending() {
            report_lookup();
        }
        poll
    })
    .await
}

pub(crate) async fn timeout<F: Future>(
    clock: SharedClock,
    limit: Duration,
    future: F,
) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    let mut timer = pin!(sleep(limit));
    let mut recheck = pin!(sleep(RECHECK_INTERVAL));
    let mut stopped_at: Option<Duration> = None;
    poll_fn(|context| {
        if let Some(since) = stopped_at.take() {
            let deadline = timer.deadline() + clock.monotonic().saturating_sub(since);
            timer.as_mut().reset(deadline);
        }
        match poll_observed(future.as_mut(), context) {
            (Poll::Ready(output), _) => Poll::Ready(Ok(output)),
            (Poll::Pending, true) => {
                stopped_at = Some(clock.monotonic());
                // The future may have dropped its lookup since, and then nothing else wakes this task.
                recheck.set(sleep(RECHECK_INTERVAL));
                let _ = recheck.as_mut().poll(context);
                Poll::Pending
            }
            (Poll::Pending, false) => timer.as_mut().poll(context).map(|()| Err(Elapsed)),
        }
    })
    .await
}

/// Repeats an attempt that fails while it still waits for [`crate::lookup`], and so has sent nothing. This is for a
/// library's own connect timeout, which includes the lookup. The next attempt waits for the same lookup.
pub async fn repeat_during_lookup<T, E, F>(attempt: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    loop {
        let mut future = pin!(attempt());
        let (result, awaits_lookup) = poll_fn(|context| {
            let (poll, awaits_lookup) = poll_observed(future.as_mut(), context);
            poll.map(|result| (result, awaits_lookup))
        })
        .await;
        if result.is_ok() || !awaits_lookup {
            return result;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{Instant, sleep_until};

    use super::*;
    use crate::tests::clock;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn dead_host_gets_the_limit_plus_the_time_of_its_lookups() {
        for lookup in [Duration::ZERO, 5 * SECOND] {
            let start = Instant::now();
            let request = async {
                uncounted(sleep(lookup)).await;
                sleep(SECOND).await;
                uncounted(sleep(lookup)).await;
                pending::<()>().await;
            };
            assert_eq!(
                timeout(clock(), 3 * SECOND, timeout(clock(), 2 * SECOND, request)).await,
                Ok(Err(Elapsed))
            );
            assert_eq!(start.elapsed(), 2 * SECOND + 2 * lookup);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_lookup_does_not_stop_the_timeout_for_ever() {
        let request = async {
            assert!(tokio::time::timeout(SECOND, uncounted(pending::<()>())).await.is_err());
            pending::<()>().await;
        };
        let result = tokio::time::timeout(60 * SECOND, timeout(clock(), SECOND, request)).await;
        assert_eq!(result, Ok(Err(Elapsed)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_attempt_that_ends_during_the_lookup_is_repeated() {
        let (answer_at, attempts) = (Instant::now() + 5 * SECOND, Cell::new(0));
        let connect_to_dead_host = || {
            attempts.set(attempts.get() + 1);
            tokio::time::timeout(2 * SECOND, async {
                uncounted(sleep_until(answer_at)).await;
                pending::<()>().await;
            })
        };
        let result = timeout(clock(), 2 * SECOND, repeat_during_lookup(connect_to_dead_host)).await;
        assert!(matches!(result, Ok(Err(_))), "{result:?}");
        assert_eq!(attempts.get(), 3);
    }
}
