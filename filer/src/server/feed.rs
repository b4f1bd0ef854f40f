//! Serves the change feed and expires old change records.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_WAIT_STEP;
use hay_namespace::apply::Refusal;
use hay_namespace::audit::Attempt;
use hay_namespace::command::{Caller, Op, Reply};
use hay_namespace::feed::is_due;
use hay_namespace::feed::query::{ChangesPage, ChangesQuery, Since, changes, rests_on};
use hay_namespace::limits::CHANGES_FORGOTTEN_MAX;
use hay_namespace::rows::Rows;

use super::core::{Core, unexpected};
use crate::awaited::{Bell, Seen};
use crate::limits::{CHANGES_FORGETS_MAX, CHANGES_GATHERED, CHANGES_LOOK_EVERY};
use crate::store::Effort;

impl Core {
    /// Returns a page of changes. If there are none, waits up to `wait` for one.
    pub async fn changes(
        &self,
        caller: Caller,
        mut wanted: ChangesQuery,
        wait: Duration,
    ) -> Result<ChangesPage, Failure> {
        let until = self.clock.monotonic() + wait.min(CHANGES_WAIT_STEP);
        let quiet = if wait.is_zero() { None } else { self.still_quiet(caller, &wanted).await? };
        let (mut page, mut bell) = match quiet {
            Some(quiet) => quiet,
            None => {
                // The first read may be large, because the client may be far behind.
                let (page, seen) = self.page(Effort::Large, caller, &wanted).await?;
                if is_worth_it(&page) || self.clock.monotonic() >= until {
                    return Ok(page);
                }
                // Register before the second read, so that any later write fires the notifier.
                let bell = self.reader.awaited().listen(seen);
                wanted.since = Since::Cursor(page.next);
                (self.page(Effort::Small, caller, &wanted).await?.0, bell)
            }
        };
        while !is_worth_it(&page) {
            let now = self.clock.monotonic();
            self.quiet.keep((caller, page.next), &page, &bell, now)?;
            if tokio::time::timeout(until.saturating_sub(now), bell.rung()).await.is_err() {
                break;
            }
            tokio::time::sleep(CHANGES_GATHERED).await;
            bell.hear();
            wanted.since = Since::Cursor(page.next);
            page = self.page(Effort::Small, caller, &wanted).await?.0;
        }
        Ok(page)
    }

    /// Returns the cached empty page for this caller and cursor if it is still valid. A long poll consists of
    /// repeated calls, which then cost no read.
    async fn still_quiet(
        &self,
        caller: Caller,
        wanted: &ChangesQuery,
    ) -> Result<Option<(ChangesPage, Bell)>, Failure> {
        let Since::Cursor(next) = wanted.since else { return Ok(None) };
        let quiet = self.quiet.at((caller, next), self.clock.monotonic());
        let Some((page, bell)) = quiet.filter(|(page, _)| page.is_for_good) else { return Ok(None) };
        self.group.read_barrier().await?;
        // Expired access falls through to a real read, which reports the reason.
        let is_over = page.ends_ms.is_some_and(|end| end <= self.clock.wall_ms());
        Ok((!is_over && !bell.has_rung()).then_some((page, bell)))
    }

    async fn page(
        &self,
        effort: Effort,
        caller: Caller,
        wanted: &ChangesQuery,
    ) -> Result<(ChangesPage, Seen), Failure> {
        // Pass the barrier before taking a permit, so that all waiters share one barrier.
        self.group.read_barrier().await?;
        // The permits keep busy feeds from starving other reads. The wait is short, because a gateway would
        // take a long silence for a failed filer.
        let place = tokio::time::timeout(CHANGES_LOOK_EVERY, self.quiet.places_to_look.acquire()).await;
        let _place = place
            .map_err(|_| {
                let text = "too many follow trees that are busy: try again in a moment";
                Failure::new(ErrorCode::Overloaded, text)
            })?
            .map_err(|_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down"))?;
        let wanted = wanted.clone();
        let look = move |rows: &dyn Rows| {
            let page = changes(rows, caller, &wanted)?;
            let mut seen = Seen::new();
            for key in rests_on(rows, &caller, page.tenant)? {
                let value = rows.get(&key)?;
                seen.push((key, value));
            }
            Ok((page, seen))
        };
        let found = self.reader.query(effort, look).await;
        self.auditing.note_in(caller, (Attempt::READ, ""), &found);
        found
    }

    /// Expires change records older than the retention period. A large backlog, as after lowering
    /// `--changes-kept`, is left for the next call.
    pub async fn forget_changes(&self) -> Result<(), Failure> {
        let kept_ms = u64::try_from(self.changes_kept.as_millis()).unwrap_or(u64::MAX);
        let is_due = move |rows: &dyn Rows| is_due(rows, kept_ms).map_err(Refusal::from);
        for _ in 0..CHANGES_FORGETS_MAX {
            if !self.reader.query(Effort::Small, is_due).await? {
                break;
            }
            let op = Op::ForgetChanges { kept_ms, max: CHANGES_FORGOTTEN_MAX as u32 };
            let Reply::Swept { done, .. } = self.propose(op).await? else { return Err(unexpected()) };
            metrics::counter!("hay_filer_changes_forgotten_total").increment(done);
        }
        Ok(())
    }
}

/// Returns true if the page has changes, or more can be read immediately.
fn is_worth_it(page: &ChangesPage) -> bool {
    !page.changes.is_empty() || page.more
}

/// Background job that runs while clients wait for changes. It polls a shared database once for all of them,
/// and forgets clients that have left.
pub(super) async fn attend(core: Arc<Core>) {
    loop {
        core.quiet.somebody().await;
        loop {
            let is_over = core.quiet.forget(core.clock.monotonic());
            core.reader.look_for_news().await;
            if is_over {
                break;
            }
            tokio::time::sleep(CHANGES_LOOK_EVERY).await;
        }
    }
}
