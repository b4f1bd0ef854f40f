//! The document for `hay apply`, and the files that it names.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::{at, create_private_directory, ignore_missing};
use crate::error::Result;

const DOCUMENT: &str = "accounts.yaml";
const SECRETS: &str = "secrets";

#[derive(Clone, Copy)]
pub(crate) struct AccountFiles<'d> {
    pub directory: &'d Path,
}

impl AccountFiles<'_> {
    pub fn document_path(&self) -> PathBuf {
        self.directory.join(DOCUMENT)
    }

    /// Each policy comes with its path, which starts with `policies/`.
    pub fn write_document(&self, document: &str, policies: &[(String, String)]) -> Result<()> {
        create_private_directory(&self.directory.join("policies"))?;
        policies.iter().try_for_each(|(name, policy)| self.write_private(name, policy))?;
        self.write_private(DOCUMENT, document)
    }

    /// Each secret comes with its path, which starts with `secrets/`.
    pub fn write_secrets(&self, secrets: &[(String, String)]) -> Result<()> {
        create_private_directory(&self.directory.join(SECRETS))?;
        secrets.iter().try_for_each(|(name, secret)| self.write_private(name, secret))
    }

    pub fn remove_secrets(&self) -> Result<()> {
        let path = self.directory.join(SECRETS);
        ignore_missing(fs::remove_dir_all(&path)).map_err(at(&path))
    }

    fn write_private(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(at(&path))
    }
}
