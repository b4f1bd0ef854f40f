//! Polls the database for other filers' changes, once for all waiting clients.

use std::sync::atomic::Ordering;

use hay_namespace::schema::keys::Key;

use super::Postgres;
use crate::limits::POSTGRES_STATEMENT_TIMEOUT;
use crate::postgres::access::fence::inactive_error;
use crate::postgres::failure::TransactionError;

impl Postgres {
    /// Reads all watched rows, with one statement regardless of the number of waiters. If that fails,
    /// all waiters are woken and get the error from their own reads.
    pub(crate) async fn poll_watched_rows(&self) {
        let keys = self.watches.keys();
        if keys.is_empty() {
            return;
        }
        let result = tokio::time::timeout(POSTGRES_STATEMENT_TIMEOUT, self.report_rows(&keys)).await;
        let result =
            result.unwrap_or_else(|_| Err(TransactionError::Disconnected("the query timed out".to_owned())));
        if let Err(failed) = result {
            tracing::debug!(failure = %failed.into_failure(), "cannot poll for changes; waking all watchers");
            self.watches.wake_all();
        }
    }

    async fn report_rows(&self, keys: &[Key]) -> Result<(), TransactionError> {
        if self.is_inactive.load(Ordering::Relaxed) {
            return Err(TransactionError::Fatal(inactive_error()));
        }
        let found = self.read_batch(keys.iter().cloned().collect()).await?;
        self.watches.report(found.iter().map(|(key, value)| (key, value.as_deref())));
        Ok(())
    }
}
