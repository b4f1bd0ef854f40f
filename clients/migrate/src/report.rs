//! What a run has done, and what will behave differently in the target.

use serde::Serialize;

use crate::limits::REPORTED_KEYS_MAX;

/// The result of a run.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    pub dry_run: bool,
    /// Whether the final step is complete.
    pub finished: bool,
    /// Why the final step was not taken, if it was asked for.
    pub not_finished_because: Option<&'static str>,
    pub buckets: Vec<String>,
    pub counts: Counts,
    pub differences: Vec<Note>,
    /// The first of the objects, settings and access keys that cannot be copied.
    pub left_out: Vec<Note>,
    /// The first of the versions that were copied although their bytes do not match their ETags.
    pub unverified: Vec<Note>,
    /// The first of the keys whose copy has failed.
    pub failed: Vec<Note>,
}

/// The totals of a run. Versions include delete markers and unversioned objects.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[non_exhaustive]
pub struct Counts {
    pub source_versions: u64,
    pub source_bytes: u64,
    pub copied_versions: u64,
    pub copied_bytes: u64,
    pub removed_versions: u64,
    pub retagged_versions: u64,
    pub locked_versions: u64,
    /// Keys that changed in the source during the run, and need another.
    pub changing_keys: u64,
    pub left_out: u64,
    pub unverified: u64,
    pub failed: u64,
}

/// A statement about a bucket, an object or an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Note {
    pub subject: String,
    pub text: String,
    /// The number of further objects or versions to which the text applies.
    pub others: u64,
}

impl Note {
    pub(crate) fn new(subject: String, text: impl Into<String>) -> Self {
        Self { subject, text: text.into(), others: 0 }
    }

    pub(crate) fn on_bucket(bucket: &str, text: impl Into<String>) -> Self {
        Self::new(format!("bucket {bucket}"), text)
    }

    pub(crate) fn on_object(bucket: &str, key: &str, text: impl Into<String>) -> Self {
        Self::new(format!("object {bucket}/{key}"), text)
    }
}

/// Something that a run reports while it works.
#[derive(Debug, Clone, Copy)]
pub enum Event<'e> {
    /// A step starts, or has advanced.
    Step(&'e str),
    /// So many more bytes have been copied.
    Copied(u64),
    LeftOut(&'e Note),
    Unverified(&'e Note),
    Failed(&'e Note),
    /// Requests are being repeated because of this error.
    Retrying(&'e str),
}

impl Report {
    /// Names the first object with each difference, and counts the others.
    pub(crate) fn add_object_difference(&mut self, bucket: &str, key: &str, text: &'static str) {
        match self.differences.iter_mut().rfind(|note| note.text == text) {
            Some(note) => note.others += 1,
            None => self.differences.push(Note::on_object(bucket, key, text)),
        }
    }

    pub(crate) fn add_left_out(&mut self, note: Note) {
        self.counts.left_out += 1;
        if self.left_out.len() < REPORTED_KEYS_MAX {
            self.left_out.push(note);
        }
    }

    pub(crate) fn add_unverified(&mut self, note: Note) {
        self.counts.unverified += 1;
        if self.unverified.len() < REPORTED_KEYS_MAX {
            self.unverified.push(note);
        }
    }

    pub(crate) fn add_failure(&mut self, note: Note) {
        self.counts.failed += 1;
        if self.failed.len() < REPORTED_KEYS_MAX {
            self.failed.push(note);
        }
    }
}
