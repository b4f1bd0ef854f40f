//! The collector's credentials, which follow their file.

use std::path::{Path, PathBuf};

use anyhow::Context;
use hay_common::last_good::LastGood;
use hay_common::text_file;
use http::HeaderMap;

use super::header_lines::parse_headers;
use crate::limits::OTLP_HEADERS_BYTES_MAX;
use crate::secret_file::check_private;

#[derive(Debug)]
pub(super) struct HeadersFile {
    path: PathBuf,
    headers: LastGood<HeaderMap>,
}

impl HeadersFile {
    pub fn open(path: PathBuf) -> anyhow::Result<Self> {
        let headers = read(&path).with_context(|| format!("--otlp-headers-file {}", path.display()))?;
        Ok(Self { path, headers: LastGood::new(headers) })
    }

    /// Reads the file, so it must not run on an async thread.
    pub fn current(&self) -> HeaderMap {
        let file = self.path.display();
        let warn = |error: &str| {
            tracing::warn!(%file, error, "cannot reload the collector's headers; the previous ones stay in use");
        };
        self.headers.reload(|_| read(&self.path), warn)
    }
}

fn read(path: &Path) -> anyhow::Result<HeaderMap> {
    check_private(path, &path.metadata()?, "holds credentials")?;
    parse_headers(&text_file::read_path(path, OTLP_HEADERS_BYTES_MAX)?)
}
