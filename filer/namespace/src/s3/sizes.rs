//! Measures a bucket in bounded steps (docs/design/tenants.md). The steps read different snapshots, so the
//! size of a large bucket that is being written is approximate.
//!
//! A filer scans a bucket when a client asks for its size, and keeps the result in memory. A periodic scan would read
//! large buckets that nobody asks about.
//!
//! The request waits two seconds for the scan, and otherwise returns the previous size with its time. A bucket is not
//! scanned again if the change feed shows no change to it. After a scan of more than 10,000 rows, the filer reuses the
//! result for 20 times the scan's working time.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::buckets::BucketSize;

use crate::rows::{Rows, RowsError, TreeView, entry_at, read, scan};
use crate::schema::keys::{self, Family, Key};
use crate::schema::s3::objects::history_under;
use crate::schema::values::{ChangeRow, EntryRow, FeedRow, Row};

/// A bucket under one name. A renamed or recreated bucket is another one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct BucketRef {
    pub tenant: TenantId,
    pub id: EntryId,
    pub directory: String,
}

/// A bucket's size, which includes the tenant's changes up to a position of its feed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Measurement {
    pub size: BucketSize,
    last_change: u64,
}

/// A measurement in progress.
#[derive(Debug, Clone, Default)]
pub enum SizeScan {
    #[default]
    New,
    /// Searches the feed for a change that outdates this result.
    Checking(Measurement),
    /// Adds up the rows from this key on.
    Counting(Measurement, Key),
}

#[derive(Debug, Clone)]
pub enum Step {
    Continue(SizeScan),
    Done(Measurement),
    /// The bucket was deleted or renamed.
    Gone,
}

impl BucketRef {
    /// Reads up to `rows_max` changes and as many entries.
    pub fn measure(
        &self,
        rows: &dyn Rows,
        scan: &SizeScan,
        rows_max: usize,
        now_ms: u64,
    ) -> Result<Step, RowsError> {
        let tree = TreeView::new(rows, self.tenant)?;
        if entry_at(&tree, self.tenant, &self.directory)?.is_none_or(|entry| entry.id != self.id) {
            return Ok(Step::Gone);
        }
        let feed: FeedRow = read(rows, &keys::feed(self.tenant))?.unwrap_or_default();
        let dated =
            |size| Measurement { size: BucketSize { measured_ms: now_ms, ..size }, last_change: feed.last };
        let still_valid = match scan {
            SizeScan::New => None,
            SizeScan::Checking(known) => self.check_unchanged(rows, feed, *known, rows_max)?,
            SizeScan::Counting(sum, next) => return self.count(&tree, *sum, next, rows_max),
        };
        match still_valid {
            Some(known) if known.last_change == feed.last => Ok(Step::Done(dated(known.size))),
            Some(known) => Ok(Step::Continue(SizeScan::Checking(known))),
            None => self.count(&tree, dated(BucketSize::default()), &Key::new(), rows_max),
        }
    }

    /// Advances a result over changes to other buckets. Returns `None` if the bucket may have changed, or if counting
    /// it again reads fewer rows.
    fn check_unchanged(
        &self,
        rows: &dyn Rows,
        feed: FeedRow,
        mut known: Measurement,
        rows_max: usize,
    ) -> Result<Option<Measurement>, RowsError> {
        let is_retained = (feed.expired..=feed.last).contains(&known.last_change);
        if !is_retained || feed.last - known.last_change > known.size.objects + known.size.noncurrent_versions
        {
            return Ok(None);
        }
        let changes =
            keys::change(self.tenant, known.last_change + 1)..keys::change(self.tenant, feed.last + 1);
        let mut is_changed = false;
        let next = scan::ranges(rows, [changes], &Key::new(), rows_max, |_, value| {
            let change = ChangeRow::decode(value)?.change;
            let mut paths = [change.path()].into_iter().chain(change.old_path());
            is_changed |= paths.any(|path| path.starts_with(&self.directory));
            known.last_change += 1;
            Ok(())
        })?;
        let has_gap = next.is_none() && known.last_change < feed.last;
        Ok((!is_changed && !has_gap).then_some(known))
    }

    fn count(
        &self,
        tree: &dyn Rows,
        mut sum: Measurement,
        start: &Key,
        rows_max: usize,
    ) -> Result<Step, RowsError> {
        let directory = self.directory.as_bytes();
        let ranges =
            [keys::under(keys::entry(self.tenant, directory)), history_under(self.tenant, directory)];
        let size = &mut sum.size;
        let next = scan::ranges(tree, ranges, start, rows_max, |key, value| {
            let entry = EntryRow::decode(value)?;
            let is_object = entry.content.hash().is_some() && !entry.delete_marker;
            if key.first() == Some(&(Family::Entry as u8)) {
                size.objects += u64::from(is_object);
                size.bytes = size.bytes.saturating_add(entry.content.size());
            } else {
                size.noncurrent_versions += u64::from(is_object);
                size.noncurrent_bytes = size.noncurrent_bytes.saturating_add(entry.content.size());
            }
            Ok(())
        })?;
        Ok(next.map_or(Step::Done(sum), |next| Step::Continue(SizeScan::Counting(sum, next))))
    }
}
