//! Decides how the target's versions of one key become equal to the source's.

pub(crate) mod parts;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use crate::version::{Mapping, Version};

/// One key in the two listings and in the version map. Versions are oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyState {
    pub key: String,
    pub source: Vec<Version>,
    pub target: Vec<Version>,
    pub mappings: Vec<Mapping>,
}

/// The changes to one key. Removals come first, because a key can have only one null version.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Versions of the source, each with its existing copy.
    pub keep: Vec<(Version, Version)>,
    /// Versions of the target.
    pub remove: Vec<Version>,
    /// Versions of the source, oldest first.
    pub copy: Vec<Version>,
}

impl Plan {
    pub fn has_changes(&self) -> bool {
        !self.remove.is_empty() || !self.copy.is_empty()
    }

    /// Replaces the kept copies from `index` on.
    pub fn copy_again_from(&mut self, index: usize) {
        let (originals, copies): (Vec<_>, Vec<_>) = self.keep.drain(index..).unzip();
        self.remove.extend(copies);
        self.copy.splice(..0, originals);
    }
}

impl KeyState {
    /// Keeps only the current version of a folder marker, because the target has no others.
    pub fn drop_folder_history(&mut self) -> bool {
        if !self.key.ends_with('/') {
            return false;
        }
        let count = self.source.len();
        self.source = Vec::from_iter(self.source.pop().filter(|current| !current.is_delete_marker()));
        self.source.len() < count
    }

    /// Whether the target has a version that the migration did not write. Such a key is never changed.
    pub fn has_foreign_version(&self) -> bool {
        let originals = self.source.iter().chain(self.mappings.iter().map(|mapping| &mapping.source));
        let known: HashSet<_> = originals.map(Version::fingerprint).collect();
        self.target.iter().any(|version| !known.contains(&version.fingerprint()))
    }

    /// Maps every version that may be copied next, and forgets those of which the target has no trace.
    pub fn add_intents(&mut self) {
        let present: HashSet<_> = self.target.iter().map(Version::fingerprint).collect();
        self.mappings.retain(|mapping| present.contains(&mapping.source.fingerprint()));
        let mapped: HashSet<_> = self.mappings.iter().map(|mapping| mapping.source.clone()).collect();
        let new = self.source.iter().filter(|version| !mapped.contains(version));
        self.mappings.extend(new.map(|version| Mapping { source: version.clone(), target: None }));
    }

    /// Gives up a version that cannot be copied. If it is the current one, the whole key is given up, because
    /// the target would otherwise serve older bytes as current.
    pub fn leave_out(&mut self, version: &Version) {
        if self.source.last() == Some(version) {
            self.source.clear();
        }
        self.source.retain(|other| other != version);
    }

    /// A version can be added only on top, so all that follow a missing one are copied again.
    pub fn plan(&self) -> Plan {
        let originals = self.recorded_originals();
        let is_copy_of = |copy: &Version, version: &Version| match originals.get(copy) {
            Some(original) => *original == version,
            None => copy.fingerprint() == version.fingerprint() && copy.etag == version.etag,
        };
        let mut plan = Plan::default();
        let mut wanted = self.source.iter().peekable();
        for copy in &self.target {
            match wanted.next_if(|version| is_copy_of(copy, version)) {
                Some(version) => plan.keep.push((version.clone(), copy.clone())),
                None => plan.remove.push(copy.clone()),
            }
        }
        plan.copy.extend(wanted.cloned());
        plan
    }

    /// Pairs each original with its copy. Where the map lacks a copy, fingerprints and their order decide.
    pub fn copies(&self) -> Vec<(&Version, &Version)> {
        let recorded = self.recorded_originals();
        let mut listed: HashMap<_, Vec<_>> = HashMap::new();
        for version in self.source.iter().rev() {
            listed.entry(version.fingerprint()).or_default().push(version);
        }
        let pairs = self.target.iter().filter_map(|copy| {
            let oldest = listed.get_mut(&copy.fingerprint()).and_then(Vec::pop);
            Some((recorded.get(copy).copied().or(oldest)?, copy))
        });
        pairs.collect()
    }

    fn recorded_originals(&self) -> HashMap<&Version, &Version> {
        self.mappings.iter().filter_map(|mapping| Some((mapping.target.as_ref()?, &mapping.source))).collect()
    }

    /// The mapped versions that the source has stopped listing.
    pub fn unlisted(&self) -> Vec<&Version> {
        let listed: HashSet<_> = self.source.iter().map(|version| &version.id).collect();
        let mapped = self.mappings.iter().map(|mapping| &mapping.source);
        mapped.filter(|version| !listed.contains(&version.id)).collect()
    }
}
