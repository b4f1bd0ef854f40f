//! Remembers recent access checks for `--open-ttl`.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_http_client::FileVersion;
use hay_http_client::remote::RemotePath;

use super::limits::CHECKED_FILES_MAX;

#[derive(Default)]
pub(super) struct Checks {
    files: BTreeMap<String, (Duration, FileVersion)>,
    /// Counts the calls of `forget`.
    generation: u64,
}

/// Taken before a request, whose result a change may overtake.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    expires: Duration,
    generation: u64,
}

impl Checks {
    pub fn ticket(&self, expires: Duration) -> Ticket {
        Ticket { expires, generation: self.generation }
    }

    pub fn insert(&mut self, ticket: Ticket, path: &RemotePath, version: &FileVersion) {
        if self.files.len() >= CHECKED_FILES_MAX {
            self.files.clear();
        }
        // Only single chunks, so that the number of files bounds the memory.
        if ticket.generation == self.generation && version.chunks.len() <= 1 {
            self.files.insert(path.as_str().to_owned(), (ticket.expires, version.clone()));
        }
    }

    pub fn get(&self, path: &RemotePath, now: Duration) -> Option<FileVersion> {
        let (expires, version) = self.files.get(path.as_str())?;
        (now < *expires).then(|| version.clone())
    }

    pub fn forget(&mut self, path: &RemotePath) {
        self.generation += 1;
        self.files.remove(path.as_str());
        let prefix = path.as_directory().as_str().to_owned();
        let following = self.files.range(prefix.clone()..).map(|(name, _)| name.clone());
        let below: Vec<String> = following.take_while(|name| name.starts_with(&prefix)).collect();
        for name in below {
            self.files.remove(&name);
        }
    }
}
