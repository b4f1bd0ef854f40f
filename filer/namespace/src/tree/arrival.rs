//! When a file came to its path.
//!
//! A file's *arrival* is the latest of its write and the *stamps* on its path. A move stamps only its top entry, so its
//! cost does not depend on the directory's size. A stamp is an attribute, which moves and ends with its entry. A write
//! also leaves one, because its time can be backdated and does not order two commands.
//!
//! A restore writes every entry anyway, and stamps each: a stamp on an existing directory would also cover the files
//! that never left it.

use hay_common::ids::TenantId;

use crate::command::Context;
use crate::rows::origin::directories_in;
use crate::rows::{Rows, RowsError, entry_at};
use crate::schema::arrival::{Arrival, SINCE};
use crate::schema::keys;
use crate::schema::values::{Attribute, EntryRow};
use crate::tree::feed::read_feed;

/// Stamps an entry that is being moved or restored. The caller stores it, and then appends its change to the feed.
pub(crate) fn stamp(
    context: &Context<'_, '_>,
    tenant: TenantId,
    entry: &mut EntryRow,
) -> Result<(), RowsError> {
    set_stamp(context, tenant, entry, context.timestamp_ms())
}

/// Like [`stamp`], for a file that is being written or a new directory. It adds no time, so that a migrated file keeps
/// its age.
pub(crate) fn stamp_write(
    context: &Context<'_, '_>,
    tenant: TenantId,
    entry: &mut EntryRow,
) -> Result<(), RowsError> {
    let ms = entry.stamp().unwrap_or_default().ms;
    set_stamp(context, tenant, entry, ms)
}

fn set_stamp(
    context: &Context<'_, '_>,
    tenant: TenantId,
    entry: &mut EntryRow,
    ms: u64,
) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let change = read_feed(context.batch, tenant)?.last + 1;
    entry.attributes.retain(|attribute| !matches!(attribute, Attribute::Arrived(_)));
    entry.attributes.push(Attribute::Arrived(Arrival { ms, change }));
    Ok(())
}

/// Returns the arrival of `entry`, which is at `path`. `rows` must have the tree's overlay.
pub(crate) fn of_path(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    entry: &EntryRow,
) -> Result<Arrival, RowsError> {
    Arrivals::new(tenant).of(rows, path, entry)
}

/// Finds the arrivals of many entries while no directory moves. In a walk, it reads each directory once.
pub(crate) struct Arrivals {
    tenant: TenantId,
    /// The directories in the last path, outermost first, each with the latest stamp on it or above it.
    directories: Vec<(String, Arrival)>,
}

impl Arrivals {
    pub fn new(tenant: TenantId) -> Self {
        Self { tenant, directories: Vec::new() }
    }

    /// For the entries at or below `path`. Ignores the stamps of the directories in `path`.
    pub fn below(tenant: TenantId, path: &str) -> Self {
        let directories = directories_in(path).map(|directory| (directory.to_owned(), Arrival::default()));
        Self { tenant, directories: directories.collect() }
    }

    /// Like [`of_path`].
    pub fn of(&mut self, rows: &dyn Rows, path: &str, entry: &EntryRow) -> Result<Arrival, RowsError> {
        self.directories.retain(|(directory, _)| path.starts_with(directory.as_str()));
        let mut latest = self.directories.last().map(|(_, latest)| *latest).unwrap_or_default();
        let unread: Vec<&str> = directories_in(path).skip(self.directories.len()).collect();
        if unread.len() > 1 {
            rows.prefetch(unread.iter().map(|at| keys::entry(self.tenant, at.as_bytes())).collect())?;
        }
        for directory in unread {
            let stamp = match directory == path {
                true => entry.stamp(),
                false => entry_at(rows, self.tenant, directory)?.and_then(|row| row.stamp()),
            };
            latest = latest.latest(stamp.unwrap_or_default());
            self.directories.push((directory.to_owned(), latest));
        }
        let written = Arrival { ms: entry.modified_ms, change: 0 };
        Ok(latest.latest(written).latest(entry.stamp().unwrap_or_default()))
    }
}
