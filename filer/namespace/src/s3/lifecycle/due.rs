//! Decides whether a row has expired. The scan and the command make the same decision, each on its own rows.

use std::borrow::Cow;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{LifecycleRule, UploadRef};

use super::rules::Schedule;
use crate::access::buckets::Bucket;
use crate::command::Expired;
use crate::rows::log_state::{active_version, log_time, next_log_time};
use crate::rows::{Order, Rows, RowsError, TreeView, Walk, entry_at, first, read};
use crate::s3::AGREEMENT_SINCE;
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::escape::unescape;
use crate::schema::s3::multipart::{MultipartRow, upload, upload_in, upload_prefix};
use crate::schema::s3::objects::{history, history_in, history_of, history_under};
use crate::schema::values::{EntryRow, Row, TenantRow};
use crate::tree::arrival::Arrivals;
use crate::tree::versioning::lock::is_locked;

/// A bucket's rules at one time.
pub(super) struct Expirer {
    pub tenant: TenantId,
    id: EntryId,
    pub directory: String,
    pub rules: Vec<LifecycleRule>,
    day_ms: u64,
    log_ms: u64,
    /// The time that the next tick would set, so a wrong clock cannot expire much.
    pub now_ms: u64,
    has_escapes: bool,
}

impl Expirer {
    /// Returns `None` if the bucket is gone, or its tenant is suspended or deleted. `rows` has no overlay.
    pub fn load(
        rows: &dyn Rows,
        tenant: TenantId,
        id: EntryId,
        day_ms: u64,
        wall_ms: u64,
    ) -> Result<Option<Self>, RowsError> {
        if read::<TenantRow>(rows, &keys::tenant(tenant))?.is_none_or(|row| row.suspended_ms.is_some()) {
            return Ok(None);
        }
        let Some(bucket) = Bucket::for_job(rows, tenant, id)? else { return Ok(None) };
        let (rules, log_ms) = (bucket.lifecycle(&TreeView::new(rows, tenant)?)?, log_time(rows)?);
        let now_ms = next_log_time(log_ms, wall_ms);
        let has_escapes = active_version(rows, u8::MAX)? >= AGREEMENT_SINCE;
        Ok(Some(Self { tenant, id, directory: bucket.directory, rules, day_ms, log_ms, now_ms, has_escapes }))
    }

    /// The key that the rules' prefixes are compared with.
    fn key_of<'i>(&self, item: &'i Expired) -> Cow<'i, str> {
        if self.has_escapes { unescape(item.key()) } else { Cow::Borrowed(item.key()) }
    }

    fn schedule(&self) -> Schedule<'_> {
        Schedule { rules: &self.rules, day_ms: self.day_ms }
    }

    /// The common start of the keys of the bucket's rows in a family. The object key follows it.
    pub fn base(&self, family: Family) -> Key {
        match family {
            Family::History => history_under(self.tenant, self.directory.as_bytes()).start,
            Family::Multipart => upload_prefix(self.tenant, self.id, &[]),
            _ => keys::entry(self.tenant, self.directory.as_bytes()),
        }
    }

    pub fn path(&self, item: &Expired) -> String {
        [&self.directory, item.key()].concat()
    }

    pub fn row_key(&self, item: &Expired) -> Key {
        match item {
            Expired::Current(_) => keys::entry(self.tenant, self.path(item).as_bytes()),
            Expired::History(_, number) => history(self.tenant, self.path(item).as_bytes(), *number),
            Expired::Upload(key, id) => {
                upload(self.tenant, self.id, &UploadRef { key: key.clone(), id: *id })
            }
        }
    }

    /// The inverse of [`Expirer::row_key`].
    pub fn item_at(&self, family: Family, row_key: &[u8]) -> Option<Expired> {
        let key_in = |path| Some(str::from_utf8(path).ok()?.strip_prefix(&self.directory)?.to_owned());
        match family {
            Family::History => {
                history_in(row_key).and_then(|(path, n)| Some(Expired::History(key_in(path)?, n)))
            }
            Family::Multipart => upload_in(row_key).map(|(key, id)| Expired::Upload(key.to_owned(), id)),
            _ => key_in(keys::entry_path(row_key)).map(Expired::Current),
        }
    }

    /// Whether the item whose row is `value` has expired. `rows` has the tenant's overlay.
    pub fn is_due(
        &self,
        rows: &dyn Rows,
        arrivals: &mut Arrivals,
        item: &Expired,
        value: &[u8],
    ) -> Result<bool, RowsError> {
        match item {
            // The bucket's own directory is not an object.
            Expired::Current(key) if key.is_empty() => Ok(false),
            Expired::Current(_) => {
                let (key, entry) = (self.key_of(item), EntryRow::decode(value)?);
                // A file did not arrive before it was written, so a young one needs no further reads.
                Ok(self.is_latest_due(&key, &entry, entry.modified_ms)
                    && self.is_latest_due(&key, &entry, arrivals.of(rows, &self.path(item), &entry)?.ms))
            }
            Expired::History(..) => self.is_history_due(rows, item, &EntryRow::decode(value)?),
            Expired::Upload(..) => {
                let due_ms =
                    self.schedule().upload(&self.key_of(item), MultipartRow::decode(value)?.created_ms);
                Ok(due_ms.is_some_and(|ms| ms <= self.now_ms))
            }
        }
    }

    /// A time before which an object or version does not expire. `None` if no rule can expire it.
    pub fn earliest(&self, item: &Expired, value: &[u8]) -> Result<Option<u64>, RowsError> {
        let is_history = match item {
            Expired::Current(_) => false,
            Expired::History(..) => true,
            Expired::Upload(..) => return Ok(None),
        };
        Ok(self.schedule().earliest(&self.key_of(item), &EntryRow::decode(value)?, is_history))
    }

    /// A lock does not matter here, because a bucket with locks keeps the version behind a delete marker.
    fn is_latest_due(&self, key: &str, latest: &EntryRow, arrived_ms: u64) -> bool {
        self.schedule().current(key, latest, arrived_ms).is_some_and(|(ms, _)| ms <= self.now_ms)
    }

    fn is_history_due(&self, rows: &dyn Rows, item: &Expired, version: &EntryRow) -> Result<bool, RowsError> {
        let key = self.key_of(item);
        let needed =
            |replaced_ms| self.schedule().newer_versions_needed(&key, version, replaced_ms, self.now_ms);
        // A version was not replaced before it was written, so a young one needs no further reads.
        let is_due_marker = version.delete_marker && self.is_latest_due(&key, version, version.modified_ms);
        if (needed(version.modified_ms).is_none() && !is_due_marker) || is_locked(version, self.log_ms) {
            return Ok(false);
        }
        let (path, row_key) = (self.path(item), self.row_key(item));
        let all = history_of(self.tenant, path.as_bytes());
        let current = entry_at(rows, self.tenant, &path)?.filter(|entry| !entry.is_link());
        // Without a current version, the newest row is the latest version and does not count as noncurrent.
        let uncounted = u32::from(current.is_none());
        let (mut successor_ms, mut newer) = (None, 0u32);
        rows.walk(&(all.start..row_key.clone()), Order::Reverse, &mut |_, value| {
            let replaced_ms = match successor_ms {
                Some(ms) => ms,
                None => *successor_ms.insert(EntryRow::decode(value)?.modified_ms),
            };
            newer += 1;
            let needs_more = needed(replaced_ms).is_some_and(|needed| newer - uncounted < needed);
            Ok(if needs_more { Walk::Continue } else { Walk::Stop })
        })?;
        match successor_ms.or(current.map(|entry| entry.modified_ms)) {
            Some(replaced_ms) => Ok(needed(replaced_ms).is_some_and(|needed| newer - uncounted >= needed)),
            None => Ok(is_due_marker
                && first(rows, &([row_key, vec![0]].concat()..all.end), Order::Forward)?.is_none()),
        }
    }
}
