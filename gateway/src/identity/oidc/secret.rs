//! A secret for an issuer, in a file that may be replaced while the gateway runs.
//!
//! If the new file is unreadable or the issuer refuses its contents, the last secret that worked is used.

use std::io;
use std::path::{Path, PathBuf};
use std::{fmt, iter};

use hay_common::text_file;
use parking_lot::Mutex;

use crate::limits::OIDC_TOKEN_BYTES_MAX;

/// A file with a secret, and the last value of it that the issuer accepted.
pub(super) struct SecretFile {
    path: PathBuf,
    /// False for a pipe, which can be read only once.
    is_rereadable: bool,
    state: Mutex<State>,
}

struct State {
    /// The last accepted value, or else the first.
    working: String,
    /// The last warning, which is not repeated.
    problem: Option<String>,
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecretFile").field("path", &self.path).finish_non_exhaustive()
    }
}

fn read(path: &Path) -> io::Result<String> {
    Ok(text_file::read_path(path, OIDC_TOKEN_BYTES_MAX as u64)?.trim().to_owned())
}

impl SecretFile {
    /// Reads the first value, which may be empty. This blocks.
    pub fn open(path: &Path) -> io::Result<Self> {
        let state = Mutex::new(State { working: read(path)?, problem: None });
        Ok(Self { path: path.to_owned(), is_rereadable: path.is_file(), state })
    }

    /// Whether no value is known yet.
    pub fn is_empty(&self) -> bool {
        self.state.lock().working.is_empty()
    }

    /// Returns the file's value if it is new, and the working value. Callers try them in this order.
    pub async fn values(&self) -> impl Iterator<Item = String> + use<> {
        let new = self.reread().await;
        let working = self.state.lock().working.clone();
        new.filter(|new| *new != working).into_iter().chain(iter::once(working))
    }

    async fn reread(&self) -> Option<String> {
        let path = self.is_rereadable.then(|| self.path.clone())?;
        match tokio::task::spawn_blocking(move || read(&path)).await.ok()? {
            Ok(value) if !value.is_empty() => return Some(value),
            Ok(_) => self.warn("the file is empty".to_owned()),
            Err(error) => self.warn(error.to_string()),
        }
        None
    }

    /// Records that the issuer accepted one of [`SecretFile::values`].
    pub fn accept(&self, value: String) {
        let mut state = self.state.lock();
        if state.working != value {
            *state = State { working: value, problem: None };
            tracing::info!(path = %self.path.display(), "secret for a token issuer reloaded");
        }
    }

    /// Records that the issuer refused one of [`SecretFile::values`].
    pub fn refuse(&self, value: &str) {
        if self.state.lock().working != value {
            self.warn("the issuer refuses it".to_owned());
        }
    }

    fn warn(&self, problem: String) {
        if self.state.lock().problem.replace(problem.clone()).as_ref() != Some(&problem) {
            let path = self.path.display();
            tracing::warn!(%path, problem, "cannot use the new secret for a token issuer; using the previous one");
        }
    }
}
