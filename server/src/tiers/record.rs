//! `DIR/tiers.toml`, which lists the directories that may hold a store's volumes.
//!
//! It is written before any of them receives data. A later start can then find the volumes of a directory
//! that is no longer configured, and offline commands need no configuration.

use std::path::{Path, PathBuf};

use hay_bucket::BucketConfig;
use hay_common::disk::{Disk, atomic_publish};
use hay_common::tiers::Tier;
use serde::{Deserialize, Serialize};

use crate::directory::{DirectoryError, read_small_file};

pub(super) const FILE: &str = "tiers.toml";
const HEADER_COMMENT: &str =
    "# Written by the server. To change the tiers, edit its configuration instead.\n";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Record {
    /// Whether `DIR/coded` is in use. Omitted otherwise, as in the files of earlier releases.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub coded: bool,
    #[serde(default)]
    pub directories: Vec<RecordedDirectory>,
    /// Set if `DIR/cold` is in use.
    pub bucket: Option<BucketConfig>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RecordedDirectory {
    pub tier: Tier,
    /// An absolute path, or `None` for the data directory itself, which may be moved or copied.
    pub dir: Option<PathBuf>,
    /// The size limit of its volumes.
    pub capacity_bytes: Option<u64>,
    /// Whether it has the cache of promoted copies.
    #[serde(default)]
    pub promoted: bool,
    /// Whether it is no longer configured.
    #[serde(default)]
    pub draining: bool,
}

impl RecordedDirectory {
    /// The tier directory, given the data directory.
    pub fn root<'a>(&'a self, data_dir: &'a Path) -> &'a Path {
        self.dir.as_deref().unwrap_or(data_dir)
    }
}

impl Record {
    /// Reads `tiers.toml` in the data directory `data_dir`. Returns `None` if it never had tiers.
    pub fn load(disk: &dyn Disk, data_dir: &Path) -> Result<Option<Self>, DirectoryError> {
        let path = data_dir.join(FILE);
        let Some(text) = read_small_file(disk, &path)? else { return Ok(None) };
        toml::from_str(&text).map(Some).map_err(|error| DirectoryError::Damaged {
            path,
            cause: format!("{}; {RESTORE_ADVICE}", error.message()),
        })
    }

    pub fn store(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), DirectoryError> {
        let path = data_dir.join(FILE);
        let text = toml::to_string(self).map_err(std::io::Error::other);
        text.and_then(|text| atomic_publish(disk, &path, format!("{HEADER_COMMENT}{text}").as_bytes()))
            .map_err(|source| DirectoryError::Io { path, source })
    }
}

/// The advice in errors about a lost or damaged `tiers.toml`.
pub(super) const RESTORE_ADVICE: &str =
    "restore it, or put an empty file in its place and start with every tier directory configured";
