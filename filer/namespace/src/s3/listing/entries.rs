//! Lists the current objects of a bucket, which are the entries below its directory.

use std::collections::HashMap;

use hay_common::ids::{ShareId, TenantId};
use hay_metadata::s3::{KeyRange, Listed, ListedObject, ListingReply};

use super::page::PageBuilder;
use crate::contents::imports::is_share_revoked;
use crate::rows::{Order, Rows, RowsError, Walk, has_marker};
use crate::schema::keys::{self, Key};
use crate::schema::path::escape::unescape;
use crate::schema::s3::objects::etag_of;
use crate::schema::values::{EntryRow, Row};

/// The directory that is listed, as one caller sees it.
pub(super) struct Lister<'r> {
    pub(super) rows: &'r dyn Rows,
    pub(super) tenant: TenantId,
    pub(super) directory: &'r str,
    /// Whether the caller is from outside the tenant.
    is_foreign: bool,
    is_revoked_by_share: HashMap<ShareId, bool>,
}

impl<'r> Lister<'r> {
    pub fn new(rows: &'r dyn Rows, tenant: TenantId, directory: &'r str, is_foreign: bool) -> Self {
        Self { rows, tenant, directory, is_foreign, is_revoked_by_share: HashMap::new() }
    }

    /// Lists objects and folder markers.
    pub fn objects(&mut self, range: &KeyRange) -> Result<ListingReply, RowsError> {
        self.entries(range, None, |_, object| Listed::Object(object))
    }

    /// Like [`Lister::objects`], with each object in the form that `to_item` gives it.
    pub(super) fn entries(
        &mut self,
        range: &KeyRange,
        resume: Option<Key>,
        to_item: impl Fn(&EntryRow, ListedObject) -> Listed,
    ) -> Result<ListingReply, RowsError> {
        let rows = self.rows;
        let mut page = PageBuilder::new(keys::entry(self.tenant, self.directory.as_bytes()), range);
        let Some(row_range) = page.range(resume) else { return Ok(page.finish()) };
        // A directory without a marker is listed only if it is empty, which the next row shows.
        let (mut folder_key, mut folder_item) = (String::new(), None);
        rows.walk(&row_range, Order::Forward, &mut |row_key, value| {
            let escaped = page.escaped_key_of(row_key, 0)?;
            let key: &str = &unescape(escaped);
            let has_room = match folder_item.take() {
                Some(_) if key.starts_with(&folder_key) => page.skip(&folder_key),
                Some(item) => page.push(&folder_key, item),
                None => true,
            };
            if !has_room {
                return Ok(Walk::Stop);
            }
            if let Some(seek) = page.skip_reserved(escaped) {
                return Ok(seek);
            }
            let entry = EntryRow::decode(value)?;
            if entry.is_link() || entry.is_kept_for_link() {
                return Ok(if page.skip(key) { Walk::Continue } else { Walk::Stop });
            }
            let mut item = || {
                Ok::<_, RowsError>(to_item(&entry, self.describe(&entry)?).with_class(entry.stored_headers()))
            };
            if key.ends_with('/') && !has_marker(&entry) && page.common_prefix(key).is_none() {
                key.clone_into(&mut folder_key);
                folder_item = Some(item()?);
                return Ok(Walk::Continue);
            }
            page.add(escaped, item)
        })?;
        if let Some(item) = folder_item {
            page.push(&folder_key, item);
        }
        Ok(page.finish())
    }

    /// An import that the caller may not read is listed so that it can be deleted, but without its content's
    /// identity. Other tenants never had access, so they do not see its size either.
    pub(super) fn describe(&mut self, entry: &EntryRow) -> Result<ListedObject, RowsError> {
        let (size, modified_ms) = (entry.content.size(), entry.modified_ms);
        let is_hidden = match entry.source_share() {
            None => false,
            Some(_) if self.is_foreign => return Ok(ListedObject { size: 0, modified_ms, etag: None }),
            Some(share) => match self.is_revoked_by_share.get(&share) {
                Some(known) => *known,
                None => *self.is_revoked_by_share.entry(share).or_insert(is_share_revoked(self.rows, share)?),
            },
        };
        Ok(ListedObject { size, modified_ms, etag: (!is_hidden).then(|| etag_of(entry)) })
    }
}
