//! Credentials that change while the process runs: those in a file, and the temporary ones of a machine or pod.
//!
//! object_store reads a file only once. It also fails every request from the first failed refresh on, although it
//! starts to refresh minutes before the credentials expire. [`Rotating`] corrects both.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use hay_common::clock::SharedClock;
use hay_common::last_good::LastGood;
use object_store::CredentialProvider;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::error::{BucketError, Cause, root_cause};
use crate::limits::{
    CREDENTIALS_CHECK_INTERVAL, CREDENTIALS_GRACE, CREDENTIALS_REFRESH_TIMEOUT, CREDENTIALS_VALIDITY_MIN,
    CREDENTIALS_WAIT, KEY_FILE_BYTES_MAX,
};

pub(crate) type Issuer<T> = Arc<dyn CredentialProvider<Credential = T>>;
type Parser<T> = Box<dyn Fn(&str) -> Result<Issuer<T>, BucketError> + Send + Sync>;

/// A file of credentials. Errors name only the variable, because a common mistake is to put the key itself there.
pub(crate) struct KeyFile<T> {
    pub variable: &'static str,
    pub path: PathBuf,
    pub parse: Parser<T>,
}

impl<T> KeyFile<T> {
    /// Blocks.
    pub fn read(&self) -> Result<String, BucketError> {
        hay_common::text_file::read_path(&self.path, KEY_FILE_BYTES_MAX).map_err(|error| {
            BucketError::new(format!(
                "the file in {} cannot be read ({}); set it to the path of the credentials",
                self.variable,
                root_cause(&error)
            ))
        })
    }
}

/// Follows a source of credentials, and keeps the previous ones while that fails.
pub(crate) struct Rotating<T>(Arc<Source<T>>);

struct Source<T> {
    /// Names the bucket in the log.
    label: String,
    clock: SharedClock,
    file: Option<KeyFile<T>>,
    loaded: LastGood<Arc<Loaded<T>>>,
    state: Mutex<State<T>>,
}

struct Loaded<T> {
    issuer: Issuer<T>,
    /// The contents from which `issuer` was made.
    file_text: Option<String>,
}

/// Times are on the monotonic clock.
struct State<T> {
    /// The latest refresh, and when it started.
    refresh: Option<(Refresh<T>, Duration)>,
    /// The issuer's latest credentials, and when it returned them.
    last: Option<(Arc<T>, Duration)>,
    failing_since: Option<Duration>,
}

type Refresh<T> = Shared<BoxFuture<'static, Result<Arc<T>, Cause>>>;

impl<T> State<T> {
    /// The previous credentials, if they have probably not expired.
    fn fallback(&self, now: Duration) -> Option<Arc<T>> {
        let (last, returned_at) = self.last.as_ref()?;
        let until = match self.failing_since {
            Some(since) => since + CREDENTIALS_GRACE,
            None => *returned_at + CREDENTIALS_VALIDITY_MIN,
        };
        (now < until).then(|| last.clone())
    }
}

impl<T: Send + Sync + 'static> Rotating<T> {
    /// With a `file`, `issuer` serves until the file has been read and found valid.
    pub fn wrap(issuer: Issuer<T>, file: Option<KeyFile<T>>, label: &str, clock: &SharedClock) -> Issuer<T> {
        let source = Source {
            label: label.to_owned(),
            clock: clock.clone(),
            file,
            loaded: LastGood::new(Arc::new(Loaded { issuer, file_text: None })),
            state: Mutex::new(State { refresh: None, last: None, failing_since: None }),
        };
        Arc::new(Self(Arc::new(source)))
    }

    /// Returns the refresh that is in progress or recent, or else a new one, and when it started.
    fn current_refresh(&self, now: Duration) -> (Refresh<T>, Duration) {
        let mut state = self.0.state.lock();
        if let Some((refresh, started_at)) = &state.refresh
            && (refresh.peek().is_none() || now < *started_at + CREDENTIALS_CHECK_INTERVAL)
        {
            return (refresh.clone(), *started_at);
        }
        let refresh = self.0.clone().refresh().boxed().shared();
        // It must outlive the request, whose deadline may be shorter than a refresh.
        tokio::spawn(refresh.clone());
        state.refresh.insert((refresh, now)).clone()
    }

    async fn get(&self) -> Result<Arc<T>, Cause> {
        let Source { clock, state, .. } = &*self.0;
        let now = clock.monotonic();
        let (refresh, started_at) = self.current_refresh(now);
        let fallback = state.lock().fallback(now);
        let result = match fallback {
            Some(last) => {
                let wait = (started_at + CREDENTIALS_WAIT).saturating_sub(now);
                timeout(wait, refresh).await.unwrap_or(Ok(last))
            }
            None => refresh.await,
        };
        result.or_else(|cause| state.lock().fallback(clock.monotonic()).ok_or(cause))
    }
}

impl<T: Send + Sync + 'static> Source<T> {
    async fn refresh(self: Arc<Self>) -> Result<Arc<T>, Cause> {
        if self.file.is_some() {
            let source = self.clone();
            let reload = tokio::task::spawn_blocking(move || source.reload_file());
            // If the file system hangs, the previous contents stay in use.
            drop(timeout(CREDENTIALS_REFRESH_TIMEOUT, reload).await);
        }
        let issuer = self.loaded.get().issuer.clone();
        let result = match hay_dns::timeout(CREDENTIALS_REFRESH_TIMEOUT, issuer.get_credential()).await {
            Ok(result) => result.map_err(Cause::from),
            Err(_) => Err(Cause::NoCredentials("no answer".to_owned())),
        };
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        match &result {
            Ok(credentials) => {
                state.last = Some((credentials.clone(), now));
                state.failing_since = None;
            }
            Err(cause) if state.failing_since.is_none() => {
                state.failing_since = Some(now);
                let reason = format!("{} {cause}", self.label);
                tracing::warn!(reason, "bucket credentials not refreshed; any previous ones stay in use");
            }
            Err(_) => {}
        }
        result
    }

    /// Blocks.
    fn reload_file(&self) {
        let Some(file) = &self.file else { return };
        // The file is read before the reload, so that a hung file system holds no lock.
        let text = file.read();
        let load = |previous: &Arc<Loaded<T>>| {
            let text = text?;
            if previous.file_text.as_ref() == Some(&text) {
                return Ok(previous.clone());
            }
            let issuer = (file.parse)(&text)?;
            if previous.file_text.is_some() {
                tracing::info!(bucket = self.label, "bucket credentials reloaded");
            }
            Ok::<_, BucketError>(Arc::new(Loaded { issuer, file_text: Some(text) }))
        };
        let warn = |error: &str| {
            tracing::warn!(
                bucket = self.label,
                error,
                "bucket credentials not reloaded; the previous ones stay in use"
            );
        };
        self.loaded.reload(load, warn);
    }
}

impl<T> fmt::Debug for Rotating<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rotating").finish_non_exhaustive()
    }
}

impl<T: Send + Sync + 'static> CredentialProvider for Rotating<T> {
    type Credential = T;

    // This is the signature that `async_trait` gives the method.
    fn get_credential<'a, 'future>(&'a self) -> BoxFuture<'future, object_store::Result<Arc<T>>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async move {
            let generic =
                |cause: Cause| object_store::Error::Generic { store: "bucket", source: Box::new(cause) };
            self.get().await.map_err(generic)
        })
    }
}
