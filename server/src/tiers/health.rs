//! Tracks which directories of a process are in service, and derives its report to the masters.
//!
//! `DIR/disks.toml` keeps each directory's server id across restarts, because a failed disk cannot tell it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, atomic_publish};
use hay_common::ids::NodeId;
use hay_common::tiers::{DiskReport, FailedDisk};
use serde::{Deserialize, Serialize};

use crate::directory::read_small_file;

const FILE: &str = "disks.toml";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Entry {
    /// The server that last ran in the directory.
    node: Option<NodeId>,
    /// Why the directory is out of service.
    failure: Option<String>,
    /// Whether a disk is mounted at the directory itself, rather than above it.
    is_mount_point: bool,
    /// The disk became read-only, so its promoted copies have missed erasures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    was_read_only: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Health {
    entries: BTreeMap<PathBuf, Entry>,
    /// Directories that have neither reported to the masters nor failed since the process started.
    opening: BTreeSet<PathBuf>,
    /// Servers that have left their directories. They are not saved, because a disk may move to another machine.
    departed: BTreeSet<NodeId>,
}

impl Health {
    /// Ignores an unreadable file, without which repairs only start later.
    pub fn load(disk: &dyn Disk, data_dir: &Path) -> Self {
        let text = read_small_file(disk, &data_dir.join(FILE)).ok().flatten().unwrap_or_default();
        let entries: BTreeMap<String, Entry> = toml::from_str(&text).unwrap_or_default();
        let entries = entries.into_iter().map(|(dir, entry)| (data_dir.join(dir), entry)).collect();
        Self { entries, ..Self::default() }
    }

    /// Writes the file if it differs. Blocks.
    pub fn store(&self, disk: &dyn Disk, data_dir: &Path) -> anyhow::Result<()> {
        // The data directory may be moved or copied.
        let relative = |dir: &Path| dir.strip_prefix(data_dir).unwrap_or(dir).display().to_string();
        let entries: BTreeMap<_, _> =
            self.entries.iter().map(|(dir, entry)| (relative(dir), entry)).collect();
        let (path, text) = (data_dir.join(FILE), toml::to_string(&entries)?);
        if read_small_file(disk, &path).ok().flatten().as_ref() != Some(&text) {
            atomic_publish(disk, &path, text.as_bytes())?;
        }
        Ok(())
    }

    /// Sets the directories of this run.
    pub fn begin(&mut self, dirs: BTreeSet<PathBuf>) {
        let removed = self.entries.iter().filter(|(dir, _)| !dirs.contains(*dir));
        self.departed.extend(removed.filter_map(|(_, entry)| entry.node));
        self.entries.retain(|dir, _| dirs.contains(dir));
        self.opening = dirs;
    }

    pub fn mark_open(&mut self, dir: &Path, node: NodeId, is_mount_point: bool) {
        let previous = self
            .entries
            .insert(dir.to_owned(), Entry { node: Some(node), is_mount_point, ..Entry::default() });
        self.departed.extend(previous.and_then(|entry| entry.node));
        // The disk may have been mounted at another directory before.
        for (other, entry) in &mut self.entries {
            entry.node.take_if(|id| *id == node && other != dir);
        }
        self.departed.remove(&node);
    }

    pub fn mark_reported(&mut self, dir: &Path) {
        self.opening.remove(dir);
    }

    /// Returns whether this is news.
    pub fn mark_failed(&mut self, dir: &Path, reason: &str) -> bool {
        let previous = self.entries.entry(dir.to_owned()).or_default().failure.replace(reason.to_owned());
        self.opening.remove(dir) || previous.as_deref() != Some(reason)
    }

    pub fn failure(&self, dir: &Path) -> Option<&str> {
        self.entries.get(dir)?.failure.as_deref()
    }

    pub fn mark_read_only(&mut self, dir: &Path) {
        self.entries.entry(dir.to_owned()).or_default().was_read_only = true;
    }

    /// Whether the promoted copies on the directory's disk may include deleted needles.
    pub fn has_missed_erasures(&self, dir: &Path) -> bool {
        self.entries.get(dir).is_some_and(|entry| entry.was_read_only || entry.failure.is_some())
    }

    pub fn was_mount_point(&self, dir: &Path) -> bool {
        self.entries.get(dir).is_some_and(|entry| entry.is_mount_point)
    }

    pub fn report(&self) -> DiskReport {
        // A server that seems lost may yet turn up in another directory.
        if !self.opening.is_empty() {
            return DiskReport { is_opening: true, ..DiskReport::default() };
        }
        let failed = self.entries.iter().filter_map(|(dir, entry)| {
            Some(FailedDisk {
                node: entry.node,
                dir: dir.display().to_string(),
                reason: entry.failure.clone()?,
            })
        });
        DiskReport {
            is_opening: false,
            failed: failed.collect(),
            replaced: self.departed.iter().copied().collect(),
        }
    }
}
