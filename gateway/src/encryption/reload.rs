//! Credentials that are read from their file at each use, so that the file can be replaced without a restart.
//! Uses are rare, because unwrapped secrets are cached.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::last_good::LastGood;

/// A value from a file. While the file is missing or invalid, the last good value remains in use.
pub(super) struct Reloaded<T>(Arc<dyn Fn() -> Result<T, String> + Send + Sync>);

impl<T: Clone + Send + 'static> Reloaded<T> {
    /// `load` reads a value, given the last good one. Its error names the file, and contains no secret.
    pub(super) fn new(
        first: Option<T>,
        load: impl Fn(Option<&T>) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        // Until the file has been valid once, the latest error takes the place of the value.
        let last_good = LastGood::new(first.ok_or_else(String::new));
        let load = move |previous: &Result<T, String>| match previous {
            Ok(previous) => load(Some(previous)).map(Ok),
            Err(_) => Ok(load(None)),
        };
        let warn =
            |cause: &str| tracing::warn!(cause, "cannot reload a file; its previous contents remain in use");
        Self(Arc::new(move || last_good.reload(&load, warn)))
    }

    /// # Errors
    /// Returns `key_unavailable` if the file has never been valid.
    pub(super) async fn get(&self) -> Result<T, Failure> {
        let reload = Arc::clone(&self.0);
        let loaded = tokio::task::spawn_blocking(move || reload()).await;
        let loaded = loaded.unwrap_or_else(|error| Err(error.to_string()));
        loaded.map_err(|message| Failure::new(ErrorCode::KeyUnavailable, message))
    }
}
