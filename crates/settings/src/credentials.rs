//! Writes a credentials file, which names a server and a token.

use std::io;
use std::path::Path;

use hay_common::disk::{Disk, atomic_publish};
use serde::Serialize;

/// The fields of the file. The struct omits `Debug` to keep the token out of logs.
#[derive(Serialize)]
pub struct CredentialsFile<'a> {
    pub server: &'a str,
    pub token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<&'a Path>,
    /// PEM. It is in the file itself, so that a copy of the file works on another machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_certificates: Option<&'a str>,
}

impl CredentialsFile<'_> {
    /// Writes the file atomically, with mode 0600.
    pub fn store(&self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        let text = toml::to_string(self).map_err(io::Error::other)?;
        atomic_publish(disk, path, text.as_bytes())
    }
}
