//! What the steps of one run share.

use hay_common::units::pluralize;
use parking_lot::Mutex;

use crate::options::Options;
use crate::report::{Event, Note, Report};
use crate::s3::{Environment, Writer};
use crate::source::Source;
use crate::state::StateDir;

/// A run that changes the target.
#[derive(Clone, Copy)]
pub(crate) struct Run<'r> {
    pub options: &'r Options,
    pub environment: &'r Environment,
    pub source: &'r Source,
    pub target: &'r Writer,
    pub state: &'r StateDir,
    pub reporter: &'r Reporter<'r>,
}

/// Builds a report, and passes its events on.
pub(crate) struct Reporter<'r> {
    pub report: Mutex<Report>,
    notify: &'r dyn Fn(Event<'_>),
}

impl<'r> Reporter<'r> {
    pub fn new(notify: &'r dyn Fn(Event<'_>)) -> Self {
        Self { report: Mutex::default(), notify }
    }

    pub fn step(&self, action: &str, bucket: &str, keys: u64) {
        (self.notify)(Event::Step(&format!("{action} {bucket}: {}", pluralize(keys, "key", "keys"))));
    }

    pub fn copied(&self, bytes: u64) {
        (self.notify)(Event::Copied(bytes));
    }

    /// Passes on an event of a repeated scan, except for what the last pass also names.
    pub fn forward_progress(&self, event: Event<'_>) {
        match event {
            Event::LeftOut(_) | Event::Unverified(_) => {}
            Event::Failed(note) => self.failed(note.clone()),
            _ => (self.notify)(event),
        }
    }

    /// Adds the writes of a repeated scan.
    pub fn add_work_of(&self, other: &Reporter<'_>) {
        let added = other.report.lock().counts;
        let counts = &mut self.report.lock().counts;
        counts.copied_versions += added.copied_versions;
        counts.copied_bytes += added.copied_bytes;
        counts.removed_versions += added.removed_versions;
        counts.retagged_versions += added.retagged_versions;
    }

    pub fn changing(&self, bucket: &str, key: &str) {
        self.report.lock().counts.changing_keys += 1;
        self.object_differs(bucket, key, "it is not what the source has just listed, and needs another run");
    }

    pub fn differs(&self, note: Note) {
        self.report.lock().differences.push(note);
    }

    pub fn object_differs(&self, bucket: &str, key: &str, text: &'static str) {
        self.report.lock().add_object_difference(bucket, key, text);
    }

    pub fn left_out(&self, note: Note) {
        (self.notify)(Event::LeftOut(&note));
        self.report.lock().add_left_out(note);
    }

    pub fn unverified(&self, bucket: &str, key: &str, version_id: &str) {
        let text = format!(
            "version {version_id} is copied as the source serves it, but its ETag is not the MD5 of those bytes; \
             unless the source makes up ETags, as MinIO does with --no-compat, check it for damage"
        );
        let note = Note::on_object(bucket, key, text);
        (self.notify)(Event::Unverified(&note));
        self.report.lock().add_unverified(note);
    }

    pub fn failed(&self, note: Note) {
        (self.notify)(Event::Failed(&note));
        self.report.lock().add_failure(note);
    }
}
