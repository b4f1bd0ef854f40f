//! The collector's credentials, which follow their file.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use hay_common::text_file;
use http::HeaderMap;
use parking_lot::Mutex;

use super::header_lines::parse_headers;
use crate::limits::OTLP_HEADERS_BYTES_MAX;
use crate::secret_file::check_private;

#[derive(Debug)]
pub(super) struct HeadersFile {
    path: PathBuf,
    last_valid: Mutex<HeaderMap>,
    is_failing: AtomicBool,
}

impl HeadersFile {
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        let headers = read(&path).with_context(|| format!("--otlp-headers-file {}", path.display()))?;
        Ok(Self { path, last_valid: Mutex::new(headers), is_failing: AtomicBool::new(false) })
    }

    /// Reads the file, so it must not run on an async thread.
    pub fn current(&self) -> HeaderMap {
        let result = read(&self.path);
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        match result {
            Ok(headers) => *self.last_valid.lock() = headers,
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(
                file = %self.path.display(),
                %error,
                "cannot reload the collector's headers; the previous ones stay in use"
            ),
        }
        self.last_valid.lock().clone()
    }
}

fn read(path: &Path) -> anyhow::Result<HeaderMap> {
    check_private(path, &path.metadata()?, "holds credentials")?;
    parse_headers(&text_file::read_path(path, OTLP_HEADERS_BYTES_MAX)?)
}
