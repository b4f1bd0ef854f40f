//! The state file of a following mirror. A start compares everything, so no change depends on the saved cursor. The cursor
//! reveals a source that was restored, and the renames since the last run.
//!
//! The full comparison costs two listings, but needs no durable backlog. The cursor can therefore be saved before its
//! changes are applied. Saving it afterwards would replay renames after a crash, and a replayed rename can move the
//! wrong entry.
//!
//! The file also names both directories, so that it cannot serve another pair, and counts the recent deletions.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::text::escape_controls;
use hay_common::text_file;
use hay_transfer_types::Error;
use serde::{Deserialize, Serialize};

use crate::limits::{MIRROR_DELETE_WINDOW_MINUTES, MIRROR_STATE_BYTES_MAX};

const MINUTE_MS: u64 = 60_000;

/// Identifies a directory. The id of the key's tenant differs between stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub tenant: String,
    pub path: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub source: Endpoint,
    pub target: Endpoint,
    pub cursor: Option<String>,
    /// The number of deleted files for each recent minute since the Unix epoch.
    deletions: BTreeMap<u64, usize>,
    /// One of the files whose deletion has stopped the mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_deletion: Option<String>,
    /// How many files the target had then, without the recently created ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files_at_refusal: Option<usize>,
}

impl State {
    /// Restarts the count if the refused deletion is no longer pending, because an operator has then either made
    /// the deletions or restored the source's files. A mere restart keeps the count.
    pub fn review_refusal(&mut self, is_pending: impl FnOnce(&str) -> bool) {
        if self.refused_deletion.take_if(|path| !is_pending(path)).is_some() {
            self.deletions.clear();
            self.files_at_refusal = None;
        }
    }

    /// The number of files that count against the limit on deletions.
    pub fn recent_deletions(&mut self, now_ms: u64) -> usize {
        self.deletions
            .retain(|minute, _| minute.abs_diff(now_ms / MINUTE_MS) <= MIRROR_DELETE_WINDOW_MINUTES);
        self.deletions.values().sum()
    }

    /// The count for the minute of `now_ms`.
    pub fn deletions_at(&mut self, now_ms: u64) -> &mut usize {
        self.deletions.entry(now_ms / MINUTE_MS).or_default()
    }
}

pub struct StateFile {
    pub path: PathBuf,
    pub state: State,
    saved: Option<State>,
    /// A second file, because each save replaces the first.
    _lock: File,
}

impl StateFile {
    pub fn open(path: &Path) -> Result<Self, Error> {
        let refuse = |cause: &dyn Display| Error::usage(format!("{}: {cause}", path.display()));
        let mut lock_path = path.as_os_str().to_owned();
        lock_path.push(".lock");
        let lock = File::create(lock_path).map_err(|error| refuse(&error))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                refuse(&"another mirror is using this state file; stop it, or choose another file")
            }
            TryLockError::Error(error) => refuse(&error),
        })?;
        let saved: Option<State> = match text_file::read_path(path, MIRROR_STATE_BYTES_MAX) {
            Ok(text) => Some(serde_json::from_str(&text).map_err(|error| {
                refuse(&format!("is not a mirror's state ({error}); check that the source is complete, and remove the file"))
            })?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(refuse(&error)),
        };
        let path = std::path::absolute(path).map_err(|error| refuse(&error))?;
        Ok(Self { path, state: saved.clone().unwrap_or_default(), saved, _lock: lock })
    }

    /// Records the two directories, or checks that they are the recorded ones.
    pub fn bind(&mut self, source: Endpoint, target: Endpoint) -> Result<(), Error> {
        for (side, recorded, actual) in
            [("source", &mut self.state.source, source), ("target", &mut self.state.target, target)]
        {
            if self.saved.is_some() && *recorded != actual {
                return Err(Error::usage(escape_controls(&format!(
                    "{} belongs to a mirror whose {side} is {} of the tenant {}, not {} of {}; check the profiles, or choose another state file",
                    self.path.display(),
                    recorded.path,
                    recorded.tenant,
                    actual.path,
                    actual.tenant
                ))));
            }
            *recorded = actual;
        }
        Ok(())
    }

    /// Blocks.
    pub fn save(&mut self) -> Result<(), Error> {
        if self.saved.as_ref() != Some(&self.state) {
            let json = serde_json::to_vec_pretty(&self.state).map_err(io::Error::from)?;
            atomic_publish(RealDisk::shared().as_ref(), &self.path, &json)
                .map_err(|error| Error::local(format!("cannot write {}: {error}", self.path.display())))?;
            self.saved = Some(self.state.clone());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_state_opens_and_deletions_count_for_an_hour() {
        let json = r#"{"source": {"tenant": "a", "path": "/x/"}, "target": {"tenant": "b", "path": "/y/"},
            "cursor": "00", "deletions": {"1": 5}, "first_source_position": "", "has_met_opposite": true}"#;
        let mut state: State = serde_json::from_str(json).unwrap();
        *state.deletions_at(30 * MINUTE_MS) += 1;
        assert_eq!([61, 62, 91].map(|minute| state.recent_deletions(minute * MINUTE_MS)), [6, 1, 0]);
    }
}
