//! Access to a snapshot through S3, when its directories have been renamed or replaced.
//!
//! A snapshot appears as the bucket `BUCKET_NAME`. No bucket name has an underscore, so this changes the meaning of no
//! existing name. Deleting a bucket must not lift its policy's denials, so it restricts the bucket's saved files.
//!
//! A bucket's policy and ACL do not record when they were set, and an owner could use them to admit itself. They
//! therefore do not open snapshot buckets.

use hay_metadata::s3::{ConditionKey, S3Action};
use hay_metadata::undo::{Address, Source};

use super::Bucket;
use crate::rows::log_state::active_version;
use crate::rows::origin::Origin;
use crate::rows::saved::has_lost_policy;
use crate::rows::{Rows, RowsError, entry_at};
use crate::schema::grants::START_SINCE;
use crate::schema::moves;
use crate::schema::path::escape::unescape;
use crate::schema::s3::objects::ObjectAttributes;

/// Where the directory of an object is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    /// At the requested key of the same bucket.
    Here,
    /// The policy and ACL of the bucket that has the requested name must allow nothing.
    Elsewhere,
    /// Under a policy that denies the request.
    Denied,
}

impl Bucket {
    fn snapshot_source(&self) -> Option<Source> {
        self.snapshot.as_ref().map(|snapshot| Source::Snapshot(snapshot.name.clone()))
    }

    /// The address by which to check the native rights on `path`, if the request names a snapshot.
    pub(crate) fn snapshot_address(&self, rows: &dyn Rows, path: &str) -> Result<Option<String>, RowsError> {
        let Some(source) = self.snapshot_source() else { return Ok(None) };
        Ok((active_version(rows, u8::MAX)? >= moves::SINCE).then(|| source.address(path)))
    }

    pub(super) fn placement(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> Result<Placement, RowsError> {
        let Some(source) = self.snapshot_source() else { return Ok(Placement::Here) };
        let Some(origin) = Origin::find(rows, self.tenant, Some(&source))? else {
            return Ok(Placement::Here);
        };
        let path = self.unchecked_path(key.unwrap_or_default());
        let is_listing = matches!(action, S3Action::ListBucket | S3Action::ListBucketVersions);
        let path = if is_listing { origin.narrow_prefix(&path) } else { &path };
        let present = origin.locate(path)?;
        if present.path == path {
            // A policy or ACL has no start, so it would open what was removed before it was set.
            let needs_grant = active_version(rows, u8::MAX)? >= START_SINCE;
            return Ok(if needs_grant || present.surviving.is_none_or(|path| path.is_empty()) {
                Placement::Elsewhere
            } else {
                Placement::Here
            });
        }
        if self.is_restricted()
            && has_lost_policy(rows, self.tenant, &Address::parse(&source.address(&present.path)))?
        {
            return Ok(Placement::Denied);
        }
        let Some((name, key)) = present.path.split_once('/') else { return Ok(Placement::Elsewhere) };
        let key = unescape(key);
        let others = self.values.iter().filter(|(key, _)| *key != ConditionKey::Prefix).cloned();
        let mut bucket = self.with_values(others.chain([(ConditionKey::Prefix, key.to_string())]).collect());
        bucket.directory = format!("{name}/");
        bucket.policy = None;
        if let Some(directory) = entry_at(rows, self.tenant, &bucket.directory)? {
            bucket.load_settings(rows, &directory)?;
        }
        let (is_denied, _) = bucket.is_denied(rows, action, Some(&key), object)?;
        Ok(if is_denied { Placement::Denied } else { Placement::Elsewhere })
    }
}
