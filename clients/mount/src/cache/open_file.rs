//! The state of an open file.

use std::sync::Arc;
use std::time::Duration;

use fuser::Errno;
use rangemap::RangeMap;

use crate::draft::Draft;
use crate::pending::Journal;
use crate::publish::{Base, Method};
use crate::version::Version;

/// The state that all descriptors of an inode share.
#[derive(Default)]
pub struct OpenFile {
    /// The stored version that they read and the draft changes.
    pub version: Option<Arc<Version>>,
    pub draft: Option<Box<Draft>>,
    pub changes: Changes,
    /// Set while the draft is recorded on local disk.
    pub journal: Option<Journal>,
    pub writers: u32,
    /// The process that last opened the file for writing.
    pub opener: u32,
    /// Whether a descriptor depends on the data of `version`. One that only appends does not.
    pub needs_data: bool,
    /// Whether `version` only reserves the name.
    pub is_placeholder: bool,
    /// Whether this mount has removed the file, whose draft is then never committed.
    pub is_orphan: bool,
    /// Whether appends have gone to a file that has replaced `version`. The draft keeps them for the readers of that.
    pub is_forked: bool,
}

/// How a draft came about.
#[derive(Default)]
pub struct Changes {
    /// When the first one was made.
    pub since: Option<Duration>,
    /// Whether a writer emptied the file, so that the commit replaces any version.
    pub overwrites: bool,
    /// The descriptor through which it did.
    pub emptied_by: Option<u64>,
    /// Where the new bytes start, if all of them were written with `O_APPEND`.
    pub appended_from: Option<u64>,
    /// The file that has the stored ranges of the draft, if the draft is a copy.
    pub copied_from: Option<Base>,
    /// Whether the mode or the time was set.
    pub sets_status: bool,
    /// The size up to which the quota has been checked.
    pub claimed_size: u64,
    /// The ranges of failed writes that have not been written since.
    pub failed_writes: RangeMap<u64, Errno>,
    /// Whether a writer has been told that the draft could not be committed.
    pub has_failed: bool,
}

impl OpenFile {
    /// The version that has the stored ranges of the draft.
    pub fn base_version(&self) -> Option<&Arc<Version>> {
        self.changes.copied_from.as_ref().map(|base| &base.version).or(self.version.as_ref())
    }

    pub fn stored_size(&self) -> u64 {
        self.version.as_ref().map_or(0, |version| version.node().size)
    }

    /// Whether the stored version comes from a revocable share. The server does not append to such a file.
    pub fn is_revocable(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.node().is_revocable)
    }

    pub fn size(&self) -> u64 {
        self.draft.as_ref().map_or(self.stored_size(), |draft| draft.extents.size())
    }

    /// Whether the draft only adds bytes that have not been streamed.
    pub fn has_only_grown(&self) -> bool {
        self.changes.copied_from.is_none()
            && self.draft.as_ref().is_some_and(|draft| draft.extents.extends(self.stored_size()))
    }

    /// Whether the draft is as empty as the stored version, so that it must not undo another client's write.
    pub fn stays_empty(&self) -> bool {
        self.version.is_some() && self.stored_size() == 0 && self.size() == 0
    }

    /// The error of a failed write, if the draft would replace a whole file with a fragment.
    pub fn fragment_error(&self) -> Option<Errno> {
        let (_, errno) = self.changes.failed_writes.iter().next()?;
        (self.changes.overwrites && self.stored_size() > 0).then_some(*errno)
    }

    pub fn method(&self) -> Method {
        match self.changes.appended_from {
            Some(start) => Method::Append(start),
            None if self.changes.overwrites && !self.stays_empty() => Method::Overwrite,
            None if self.is_revocable() => Method::Replace,
            None if self.stored_size() > 0 && self.has_only_grown() && !self.changes.sets_status => {
                Method::Extend(self.stored_size())
            }
            None => Method::Replace,
        }
    }
}
