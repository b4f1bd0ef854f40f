//! The record of a tenant's migrations, and the rules for which buckets a run may change.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::options::Mode;

/// The file `.hay-migrate.json` in the tenant's root, where S3 cannot reach it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The id of the state directory that has the version maps.
    pub state_dir: String,
    /// The names of the keys that runs have created, and may not have revoked.
    pub keys: Vec<String>,
    pub buckets: BTreeMap<String, BucketRecord>,
    /// Whether the latest final step began with something left out or unverified.
    #[serde(default)]
    pub has_gaps: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct BucketRecord {
    /// The source's URL.
    pub source: String,
    pub phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    Copying,
    /// The objects are complete. Lifecycle rules and keys may already be changing them, so no pass may follow.
    Finishing,
    Finished,
}

impl Record {
    pub fn in_phase(&self, phase: Phase) -> Vec<String> {
        self.buckets
            .iter()
            .filter(|(_, bucket)| bucket.phase == phase)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the buckets of a run: those of an interrupted final step, or else the `requested` ones.
    pub fn select(&self, requested: Vec<String>, mode: Mode) -> Result<Vec<String>> {
        let finishing = self.in_phase(Phase::Finishing);
        if !finishing.is_empty() {
            let refusal = "the final step has begun, so nothing more is copied; complete it with --finish";
            return if mode == Mode::Finish {
                Ok(finishing)
            } else {
                Err(Error::Refused(refusal.to_owned()))
            };
        }
        match self.in_phase(Phase::Finished).iter().find(|name| requested.contains(name)) {
            Some(name) => Err(Error::Refused(format!(
                "the migration of bucket {name} is finished, and another run would undo later writes; to \
                 migrate other buckets, name them with --bucket"
            ))),
            None => Ok(requested),
        }
    }

    /// Refuses another source for a bucket, since its copies would look deleted there.
    pub fn check_source(&self, bucket: &str, url: &str) -> Result<()> {
        match self.buckets.get(bucket).filter(|known| known.source != url) {
            Some(known) => Err(Error::Refused(format!(
                "bucket {bucket} is being migrated from {}; if {url} is the same store, add --take-over",
                known.source
            ))),
            None => Ok(()),
        }
    }

    pub fn check_state_dir(&self, id: &str) -> Result<()> {
        if self.state_dir == id || self.buckets.values().all(|bucket| bucket.phase == Phase::Finished) {
            return Ok(());
        }
        Err(Error::Refused(
            "this tenant is being migrated with another state directory; name it with --state-dir or, if it is \
             lost, add --take-over"
                .to_owned(),
        ))
    }

    pub fn set_phase(&mut self, bucket: &str, source: &str, phase: Phase) {
        self.buckets.insert(bucket.to_owned(), BucketRecord { source: source.to_owned(), phase });
    }
}
