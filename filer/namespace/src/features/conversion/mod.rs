//! Encrypts existing files in place (docs/design/tenants.md).
//!
//! A scan lists the *weak* copies, whose encryption is below the policy of a file that uses them. A gateway stores each
//! again, and a command points the tenant's reference at the new copy. No entry is written, so the files keep all their
//! metadata, and a concurrent write cannot be lost.

pub mod background;

use std::ops::Range;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Chunk;
use hay_metadata::conversion::{ConversionCursor, ConversionPage, ConversionQuery, Findings, WeakChunk};
use hay_metadata::undo::{SavedList, Source};

use crate::access::authentication::require_administrator;
use crate::access::permissions::identify;
use crate::command::{Caller, ChunkRef, Context};
use crate::contents::{encryption, leaves, references};
use crate::features::query::locate::locate_chunk;
use crate::limits::{
    CONVERSION_BYTES_MAX, CONVERSION_CHUNKS_MAX, CONVERSION_COPIES_MAX, CONVERSION_LOOKUPS_MAX,
};
use crate::rows::origin::{Origin, directories_in};
use crate::rows::{
    OpResult, Order, Rows, RowsError, TreeView, Walk, collect_keys, entry_at, first, read, refuse,
};
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::s3::multipart;
use crate::schema::s3::objects::{history_in, history_under};
use crate::schema::saved::{self, SetRow};
use crate::schema::uploads::{self, UploadRow};
use crate::schema::values::{Answer, Content, ContentRefRow, CopyRow, EntryRow, Row, TokenRow};

/// First state-machine version that replaces a copy without a write to a file.
pub const SINCE: u8 = 25;

/// Makes all the tenant's files with a content use its new, encrypted copy. The usage does not change, so no quota
/// applies. The new copy is collected if the tenant has dropped the content, or has one that is as strong.
pub(crate) fn replace_copy(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    chunk_ref: &ChunkRef,
) -> OpResult<Answer> {
    require_administrator(auth)?;
    replace_in_tree(context, auth.tenant, chunk_ref).map(|()| Answer::Done)
}

fn replace_in_tree(context: &mut Context<'_, '_>, tenant: TenantId, chunk_ref: &ChunkRef) -> OpResult<()> {
    let Some(new_copy) = chunk_ref.new_copy.filter(|copy| copy.codec.encryption() != Encryption::None) else {
        return refuse(ErrorCode::InvalidArgument, "a copy can only be replaced with an encrypted one");
    };
    let hash = &chunk_ref.chunk.hash;
    if context.exists(&keys::content_ref(tenant, hash))? {
        references::add_reference_with_mode(context, tenant, chunk_ref, new_copy.codec.encryption())?;
        references::release(context, tenant, hash)?;
    } else {
        references::queue_unused(context, chunk_ref, context.log_ms)?;
    }
    Ok(encryption::residue::follow_unused(context, hash, new_copy.codec.encryption())?)
}

/// Returns a page of the scan of a directory.
///
/// # Errors
/// `forbidden` unless the caller is an administrator; `not_found`.
pub fn scan(rows: &dyn Rows, caller: Caller, query: &ConversionQuery) -> OpResult<ConversionPage> {
    let auth = identify(rows, caller)?.auth;
    require_administrator(&auth)?;
    let (tenant, directory) = (auth.tenant, EntryPath::directory(&query.path)?.as_str());
    let tree = TreeView::new(rows, tenant)?;
    if entry_at(&tree, tenant, directory)?.is_none() {
        return refuse(ErrorCode::NotFound, format!("directory {directory:?} not found"));
    }
    Scan::new(&tree, tenant, directory, query.from.as_ref()).of_directory()
}

/// A file, a version or a saved entry below the directory.
struct Item<'i> {
    /// `None` for a current file.
    source: Option<&'i Source>,
    path: &'i str,
    key: &'i [u8],
    content: Content,
    /// The directory whose policy applies.
    parent: &'i str,
}

/// One page in progress.
struct Scan<'s> {
    rows: &'s dyn Rows,
    tenant: TenantId,
    directory: &'s str,
    from: Option<&'s ConversionCursor>,
    /// The rows and chunks that this page may still examine.
    budget: usize,
    last_policy: Option<(String, Encryption)>,
    page: ConversionPage,
}

fn parent_of(path: &str) -> &str {
    directories_in(path).last().unwrap_or_default()
}

impl<'s> Scan<'s> {
    fn new(
        rows: &'s dyn Rows,
        tenant: TenantId,
        directory: &'s str,
        from: Option<&'s ConversionCursor>,
    ) -> Self {
        let (budget, page) = (CONVERSION_LOOKUPS_MAX, ConversionPage::default());
        Self { rows, tenant, directory, from, budget, last_policy: None, page }
    }

    fn of_directory(mut self) -> OpResult<ConversionPage> {
        // The families are in key order, so one key suffices as the cursor. A file that becomes a version or is saved
        // during the scan moves to a later family, and is still found.
        self.files()?;
        self.resumable_uploads()?;
        self.versions()?;
        self.multipart_uploads()?;
        self.saved_sets()?;
        Ok(self.page)
    }

    /// Examines one content, wherever its files are.
    fn of_content(mut self, content: Content, mode: Encryption) -> OpResult<ConversionPage> {
        self.examine_for(&Item { source: None, path: "", key: &[], content, parent: "" }, mode)?;
        Ok(self.page)
    }

    fn files(&mut self) -> OpResult<()> {
        self.each_row(keys::under(keys::entry(self.tenant, self.directory.as_bytes())), |scan, key, value| {
            let content = EntryRow::decode(value).map_err(RowsError::from)?.content;
            scan.page.counts.links += u64::from(matches!(content, Content::Link | Content::Mount));
            let path = String::from_utf8_lossy(keys::entry_path(key));
            scan.examine(&Item { source: None, path: &path, key, content, parent: parent_of(&path) })
        })
    }

    fn versions(&mut self) -> OpResult<()> {
        self.each_row(history_under(self.tenant, self.directory.as_bytes()), |scan, key, value| {
            let entry = EntryRow::decode(value).map_err(RowsError::from)?;
            let (path, _) = history_in(key).ok_or_else(|| RowsError::truncated_key(Family::History))?;
            let path = String::from_utf8_lossy(path);
            let source = Source::Version(entry.version_id());
            let parent = parent_of(&path);
            scan.examine(&Item { source: Some(&source), path: &path, key, content: entry.content, parent })
        })
    }

    fn resumable_uploads(&mut self) -> OpResult<()> {
        self.each_row(uploads::uploads(self.tenant, None), |scan, _, value| {
            let upload = UploadRow::decode(value).map_err(RowsError::from)?;
            scan.page.counts.open_uploads += u64::from(upload.file.path.starts_with(scan.directory));
            Ok(())
        })
    }

    fn multipart_uploads(&mut self) -> OpResult<()> {
        let prefix = match self.directory.split_once('/') {
            None => multipart::tenant_prefix(Family::Multipart, self.tenant),
            Some((name, below)) => match entry_at(self.rows, self.tenant, &format!("{name}/"))? {
                Some(bucket) => multipart::upload_prefix(self.tenant, bucket.id, below.as_bytes()),
                None => return Ok(()),
            },
        };
        self.each_row(keys::under(prefix), |scan, _, _| {
            scan.page.counts.open_uploads += 1;
            Ok(())
        })
    }

    fn saved_sets(&mut self) -> OpResult<()> {
        let mut range = self.remaining(saved::entries(self.tenant));
        while self.page.next.is_none() && !range.is_empty() {
            let Some((key, _)) = first(self.rows, &range, Order::Forward)? else { break };
            if !self.admit(&key) {
                break;
            }
            let (id, _) =
                saved::entry_in(&key).ok_or_else(|| RowsError::truncated_key(Family::SavedEntry))?;
            // A set without a header has been discarded, and its entries are being released.
            for list in [SavedList::Trash, SavedList::Snapshots, SavedList::Handles] {
                if let Some(set) = read::<SetRow>(self.rows, &saved::set(self.tenant, list, id))? {
                    self.saved_set(&set)?;
                    break;
                }
            }
            range.start = keys::under(saved::entry(self.tenant, id, b"")).end;
        }
        Ok(())
    }

    /// Examines the entries that were saved below the directory's path, or whose directories are there now.
    fn saved_set(&mut self, set: &SetRow) -> OpResult<()> {
        let source = set.source();
        let origin = Origin::find(self.rows, self.tenant, Some(&source))?.filter(Origin::has_moves);
        let prefix = if origin.is_some() { "" } else { self.directory };
        // The last original directory, and where it is now.
        let mut moved = (String::new(), String::new());
        self.each_row(
            keys::under(saved::entry(self.tenant, set.id, prefix.as_bytes())),
            |scan, key, value| {
                let content = EntryRow::decode(value).map_err(RowsError::from)?.content;
                let (_, path) =
                    saved::entry_in(key).ok_or_else(|| RowsError::truncated_key(Family::SavedEntry))?;
                let path = String::from_utf8_lossy(path);
                let original = parent_of(&path);
                if content.size() > 0
                    && moved.0 != original
                    && let Some(origin) = &origin
                {
                    scan.budget = scan.budget.saturating_sub(directories_in(original).count());
                    moved = (original.to_owned(), origin.locate(original)?.path);
                }
                let present = if moved.0 == original { moved.1.as_str() } else { original };
                let Some(parent) = [present, original].into_iter().find(|at| at.starts_with(scan.directory))
                else {
                    return Ok(());
                };
                scan.examine(&Item { source: Some(&source), path: &path, key, content, parent })
            },
        )
    }

    /// The part of `range` that earlier pages have not covered.
    fn remaining(&self, range: Range<Key>) -> Range<Key> {
        match self.from {
            Some(from) => range.start.max(from.key.clone())..range.end,
            None => range,
        }
    }

    fn is_full(&self) -> bool {
        let bytes: u64 = self.page.chunks.iter().map(|weak| u64::from(weak.located.chunk.size)).sum();
        self.budget == 0 || self.page.chunks.len() >= CONVERSION_CHUNKS_MAX || bytes >= CONVERSION_BYTES_MAX
    }

    /// Charges a row to the page, or ends the page before it.
    fn admit(&mut self, key: &[u8]) -> bool {
        if self.is_full() {
            self.page.next = Some(ConversionCursor { key: key.to_vec(), ..ConversionCursor::default() });
            return false;
        }
        self.budget -= 1;
        true
    }

    /// Visits the rows in `range` until the page ends.
    fn each_row(
        &mut self,
        range: Range<Key>,
        mut visit: impl FnMut(&mut Self, &[u8], &[u8]) -> OpResult<()>,
    ) -> OpResult<()> {
        let range = self.remaining(range);
        if self.page.next.is_some() || range.is_empty() {
            return Ok(());
        }
        // One row more than the budget allows, which becomes the cursor.
        let mut found = Vec::new();
        self.rows.walk(&range, Order::Forward, &mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            Ok(if found.len() > self.budget { Walk::Stop } else { Walk::Continue })
        })?;
        for (key, value) in found {
            if self.page.next.is_some() || !self.admit(&key) {
                break;
            }
            visit(self, &key, &value)?;
        }
        Ok(())
    }

    fn policy_of(&mut self, directory: &str) -> Result<Encryption, RowsError> {
        if let Some((_, mode)) = self.last_policy.as_ref().filter(|last| last.0 == directory) {
            return Ok(*mode);
        }
        let mode = encryption::policy_mode(self.rows, self.tenant, Some(directory))?;
        self.last_policy = Some((directory.to_owned(), mode));
        Ok(mode)
    }

    /// Examines a file's chunks, and counts the file unless the page ends within it.
    fn examine(&mut self, item: &Item<'_>) -> OpResult<()> {
        if !matches!(item.content, Content::Chunk(_) | Content::Manifest { .. }) {
            return Ok(());
        }
        let required = self.policy_of(item.parent)?;
        self.examine_for(item, required)
    }

    fn examine_for(&mut self, item: &Item<'_>, required: Encryption) -> OpResult<()> {
        let resumed = self.from.filter(|from| from.key == item.key);
        let mut findings = resumed.map(|from| from.findings).unwrap_or_default();
        let chunks = match item.content {
            _ if required == Encryption::None => Vec::new(),
            Content::Chunk(chunk) => vec![(0, 0, chunk)],
            // Two more than the budget: the row has paid for one, and the other becomes the cursor.
            Content::Manifest { id, .. } => {
                let start = resumed.map_or(0, |from| from.chunk);
                leaves::chunks_from(self.rows, self.tenant, id, start, self.budget + 2)?
            }
            Content::Directory | Content::Empty | Content::Link | Content::Mount => Vec::new(),
        };
        for (index, (number, offset, chunk)) in chunks.into_iter().enumerate() {
            if index > 0 && !self.admit(item.key) {
                self.page.next = Some(ConversionCursor { key: item.key.to_vec(), chunk: number, findings });
                return Ok(());
            }
            if self.examine_copies(&chunk.hash, required, &mut findings)? {
                self.list(item, number, offset, chunk, required)?;
            }
        }
        let counts = &mut self.page.counts;
        match item.source {
            None => counts.files += 1,
            Some(Source::Version(_)) => counts.versions += 1,
            Some(_) => counts.saved_files += 1,
        }
        counts.exempt += u64::from(required == Encryption::None);
        counts.weak += u64::from(findings.is_weak);
        counts.held_by_others += u64::from(findings.is_held_by_others);
        counts.awaiting_deletion += u64::from(findings.is_awaiting_deletion);
        Ok(())
    }

    /// Adds a content's weak copies to `findings`, and returns whether the tenant uses one.
    fn examine_copies(
        &self,
        hash: &ContentHash,
        required: Encryption,
        findings: &mut Findings,
    ) -> Result<bool, RowsError> {
        let mut copies = Vec::new();
        self.rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
            copies.push(CopyRow::decode(value)?.copy);
            Ok(if copies.len() < CONVERSION_COPIES_MAX { Walk::Continue } else { Walk::Stop })
        })?;
        if copies.len() == CONVERSION_COPIES_MAX {
            // The others are unknown, and may be weak.
            findings.is_held_by_others = true;
            let own = read::<ContentRefRow>(self.rows, &keys::content_ref(self.tenant, hash))?;
            let own = own.map_or(Ok(None), |own| read::<CopyRow>(self.rows, &keys::copy(hash, own.copy)))?;
            copies = Vec::from_iter(own.map(|row| row.copy));
        }
        let mut is_weak = false;
        for copy in copies.iter().filter(|copy| copy.codec.encryption() < required) {
            let own_key = keys::copy_tenant(copy.id, self.tenant);
            let holders = collect_keys(self.rows, &keys::holders(copy.id), Order::Forward, 2)?;
            is_weak |=
                holders.contains(&own_key) || (holders.len() > 1 && self.rows.get(&own_key)?.is_some());
            findings.is_held_by_others |= holders.iter().any(|holder| *holder != own_key);
            findings.is_awaiting_deletion |= holders.is_empty();
        }
        findings.is_weak |= is_weak;
        Ok(is_weak)
    }

    /// Lists a weak chunk once, with the strictest policy of the page's files that have it.
    fn list(
        &mut self,
        item: &Item<'_>,
        number: u32,
        offset: u64,
        chunk: Chunk,
        mode: Encryption,
    ) -> OpResult<()> {
        let is_same = |weak: &WeakChunk| weak.located.chunk == chunk;
        if self.page.chunks.iter().any(|weak| is_same(weak) && weak.required.encryption >= mode) {
            return Ok(());
        }
        self.page.chunks.retain(|weak| !is_same(weak));
        let located = locate_chunk(self.rows, self.tenant, number, offset, chunk)?;
        let required = encryption::upload_encryption(self.rows, self.tenant, mode, None)?;
        let (path, source) = (item.path.to_owned(), item.source.cloned());
        self.page.chunks.extend(required.map(|required| WeakChunk { path, source, located, required }));
        Ok(())
    }
}
