//! Fills one page of a listing from a scan: range, common prefixes and limits.

use std::ops::Range;

use hay_metadata::s3::{KeyRange, Listed, ListingReply};

use crate::limits::S3_LIST_SKIPPED_MAX;
use crate::rows::{RowsError, Walk};
use crate::schema::keys::Key;
use crate::schema::path::escape::{escape, next_with_key, rows_under, unescape};

/// A page in the making, from the rows of one family. A row's key is `base`, an escaped object key, and
/// optionally a NUL followed by an id.
pub(super) struct PageBuilder<'q> {
    base: Key,
    prefix: &'q str,
    delimiter: &'q str,
    after: &'q str,
    limit: usize,
    /// The number of rows examined that gave no item.
    skipped: usize,
    page: ListingReply,
}

impl<'q> PageBuilder<'q> {
    pub fn new(base: Key, range: &'q KeyRange) -> Self {
        Self {
            base,
            prefix: &range.prefix,
            delimiter: &range.delimiter,
            // No key contains a NUL, so the same keys follow the text before it.
            after: range.after.split('\0').next().unwrap_or_default(),
            limit: range.limit.min(ListingReply::ITEMS_MAX) as usize,
            skipped: 0,
            page: ListingReply::default(),
        }
    }

    /// The rows to scan. They start at `resume` if it is given, which must be among the rows of the key
    /// `after`, and otherwise past these rows.
    pub fn range(&self, resume: Option<Key>) -> Option<Range<Key>> {
        let start = match (self.common_prefix(self.after), resume) {
            (Some(common), _) => self.past(common),
            (None, Some(resume)) => resume,
            (None, None) => [&self.base, escape(self.after).as_bytes(), &[1]].concat(),
        };
        let all = rows_under(&self.base, self.prefix);
        let range = start.max(all.start)..all.end;
        (self.limit > 0 && !range.is_empty() && !self.prefix.contains('\0')).then_some(range)
    }

    /// The escaped object key of a row whose key ends in `id_bytes` further bytes.
    pub fn escaped_key_of<'k>(&self, row_key: &'k [u8], id_bytes: usize) -> Result<&'k str, RowsError> {
        let key = row_key.get(self.base.len()..row_key.len().saturating_sub(id_bytes));
        key.and_then(|key| str::from_utf8(key).ok()).ok_or_else(|| {
            RowsError::Contradiction(format!("invalid path in row {}", row_key.escape_ascii()))
        })
    }

    /// Skips a native name that is reserved for escapes, and so belongs to no key.
    pub fn skip_reserved(&self, escaped: &str) -> Option<Walk> {
        let next = [self.base.as_slice(), &next_with_key(escaped)?].concat();
        Some(Walk::Seek(next.min(self.past(self.prefix))))
    }

    /// The common prefix that stands for `key`, if any.
    pub fn common_prefix<'k>(&self, key: &'k str) -> Option<&'k str> {
        let rest = key.strip_prefix(self.prefix)?;
        let found = match self.delimiter.as_bytes() {
            [] => None,
            // A search for a string must be set up, which costs more than scanning a short key.
            [delimiter] => rest.bytes().position(|byte| byte == *delimiter),
            _ => rest.find(self.delimiter),
        };
        key.get(..self.prefix.len() + found? + self.delimiter.len())
    }

    /// The first row past all keys that start with `common`.
    fn past(&self, common: &str) -> Key {
        rows_under(&self.base, common).end
    }

    /// Adds the item, or ends the page before it. Returns whether the item was added.
    pub fn push(&mut self, key: &str, item: Listed) -> bool {
        let is_full = self.page.count() >= self.limit;
        if is_full {
            self.page.next = self.page.last().map(|(last, _)| last.to_owned());
        } else {
            self.page.push(key, item);
        }
        !is_full
    }

    /// Adds the common prefix of an escaped key if it has one, and otherwise its item.
    pub fn add(
        &mut self,
        escaped: &str,
        item: impl FnOnce() -> Result<Listed, RowsError>,
    ) -> Result<Walk, RowsError> {
        if let Some(seek) = self.skip_reserved(escaped) {
            return Ok(seek);
        }
        let key: &str = &unescape(escaped);
        Ok(match self.common_prefix(key) {
            Some(common) if self.push(common, Listed::CommonPrefix) => Walk::Seek(self.past(common)),
            None if self.push(key, item()?) => Walk::Continue,
            Some(_) | None => Walk::Stop,
        })
    }

    /// Counts a row that gives no item, and ends the page after it if there were too many. Returns whether
    /// the scan continues.
    pub fn skip(&mut self, key: &str) -> bool {
        self.skipped += 1;
        if self.skipped < S3_LIST_SKIPPED_MAX {
            return true;
        }
        // The next page would start past the whole common prefix, so it must be listed now.
        let common = self.common_prefix(key);
        if common.is_none_or(|common| self.push(common, Listed::CommonPrefix)) {
            self.page.next = Some(common.unwrap_or(key).to_owned());
        }
        false
    }

    pub fn finish(self) -> ListingReply {
        self.page
    }
}
