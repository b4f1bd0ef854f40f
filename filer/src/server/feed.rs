//! Serves the change feed.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_POLL_INTERVAL;
use hay_namespace::command::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::feed::query::{ChangesPage, ChangesQuery, Since, changes, dependencies};
use hay_namespace::rows::Rows;

use super::core::Core;
use crate::limits::{CHANGES_BATCH_DELAY, CHANGES_DATABASE_POLL_INTERVAL};
use crate::row_watch::{ObservedRows, RowNotifier};
use crate::store::Effort;

impl Core {
    /// Returns a page of changes. If there are none, waits up to `wait` for one.
    pub async fn changes(
        &self,
        caller: Caller,
        mut request: ChangesQuery,
        wait: Duration,
    ) -> Result<ChangesPage, Failure> {
        let deadline = self.clock.monotonic() + wait.min(CHANGES_POLL_INTERVAL);
        let cached = if wait.is_zero() { None } else { self.cached_empty_page(caller, &request).await? };
        let (mut page, mut notifier) = match cached {
            Some(cached) => cached,
            None => {
                // The first read may be large, because the client may be far behind.
                let (page, observed) = self.page(Effort::Large, caller, &request).await?;
                if has_results(&page) || self.clock.monotonic() >= deadline {
                    return Ok(page);
                }
                // Register before the second read, so that any later write fires the notifier.
                let notifier = self.reader.watches().subscribe(observed);
                request.since = Since::Cursor(page.next);
                (self.page(Effort::Small, caller, &request).await?.0, notifier)
            }
        };
        while !has_results(&page) {
            let now = self.clock.monotonic();
            self.feed_waiters.insert((caller, page.next), &page, &notifier, now)?;
            if tokio::time::timeout(deadline.saturating_sub(now), notifier.fired()).await.is_err() {
                break;
            }
            tokio::time::sleep(CHANGES_BATCH_DELAY).await;
            // The reset would revive this entry, and filtered changes would add one after another.
            self.feed_waiters.remove((caller, page.next));
            notifier.reset();
            request.since = Since::Cursor(page.next);
            page = self.page(Effort::Small, caller, &request).await?.0;
        }
        Ok(page)
    }

    /// Returns the cached empty page for this caller and cursor if it is still valid. A long poll consists of
    /// repeated calls, which then cost no read.
    async fn cached_empty_page(
        &self,
        caller: Caller,
        request: &ChangesQuery,
    ) -> Result<Option<(ChangesPage, RowNotifier)>, Failure> {
        let Since::Cursor(next) = request.since else { return Ok(None) };
        let cached = self.feed_waiters.get((caller, next), self.clock.monotonic());
        let Some((page, notifier)) = cached.filter(|(page, _)| page.is_access_stable) else {
            return Ok(None);
        };
        self.backend.read_barrier().await?;
        // Expired access falls through to a real read, which reports the reason.
        let is_expired = page.ends_ms.is_some_and(|end| end <= self.clock.wall_ms());
        Ok((!is_expired && !notifier.has_fired()).then_some((page, notifier)))
    }

    async fn page(
        &self,
        effort: Effort,
        caller: Caller,
        request: &ChangesQuery,
    ) -> Result<(ChangesPage, ObservedRows), Failure> {
        // Pass the barrier before taking a permit, so that all waiters share one barrier.
        self.backend.read_barrier().await?;
        // The permits keep busy feeds from starving other reads. The wait is short, because a gateway would
        // treat a slow reply as a filer failure.
        let permit =
            tokio::time::timeout(CHANGES_DATABASE_POLL_INTERVAL, self.feed_waiters.read_permits.acquire())
                .await;
        let _permit = permit
            .map_err(|_| {
                let text = "too many concurrent change-feed reads; try again later";
                Failure::new(ErrorCode::Overloaded, text)
            })?
            .map_err(|_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down"))?;
        let request = request.clone();
        let query = move |rows: &dyn Rows| {
            let page = changes(rows, caller, &request)?;
            let mut observed = ObservedRows::new();
            for key in dependencies(rows, &caller, page.tenant)? {
                let value = rows.get(&key)?;
                observed.push((key, value));
            }
            Ok((page, observed))
        };
        let found = self.reader.query(effort, query).await;
        self.audit_state.count_denial_in(caller, Attempt::READ, "", &found);
        found
    }

    pub fn changes_retention_ms(&self) -> u64 {
        u64::try_from(self.changes_retention.as_millis()).unwrap_or(u64::MAX)
    }
}

/// Returns true if the page has changes, or more can be read immediately.
fn has_results(page: &ChangesPage) -> bool {
    !page.changes.is_empty() || page.more
}
