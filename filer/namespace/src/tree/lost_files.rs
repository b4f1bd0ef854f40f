//! Finds the files that the recorded losses affect. No index leads from a content to its files, so this scans
//! entries and versions, and looks up the copy of each chunk. While nothing is lost, it scans nothing.

use std::ops::Range;

use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId, TenantId, VolumeId};
use hay_metadata::losses::{LossCursor, LossScope, LostFile, LostFiles, LostFilesQuery};
use hay_metadata::undo::SavedList;

use crate::access::authentication::require_administrator;
use crate::access::permissions::{RequiredAccess, identify};
use crate::contents::leaves;
use crate::contents::losses::{Readability, Record, readability_in, record, volume_of};
use crate::limits::{LOST_FILES_LOOKUPS_MAX, PUBLISH_CHECK_CHUNKS_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, entry_at, first, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::s3::objects::{history_in, history_of, history_under};
use crate::schema::saved::{self, SetRow};
use crate::schema::values::{Content, ContentRefRow, CopyRow, EntryRow, Row, TenantRow};
use crate::tree::follow::follow;

/// Returns a page of the files and versions that cannot be read. Within a tree, the current files come first.
/// A whole tree includes its trash and snapshots, whose files are listed by their addresses.
///
/// # Errors
/// As for a listing of the path. `forbidden` if the scope is the cluster and the caller is no administrator.
pub fn lost_files(rows: &dyn Rows, query: &LostFilesQuery) -> OpResult<LostFiles> {
    let requester = identify(rows, query.caller)?;
    let LossScope::Path(path) = &query.scope else {
        require_administrator(&requester.auth)?;
        return Ok(Scan::new(rows, query)?.all_trees()?);
    };
    requester.authorize_now(rows, RequiredAccess::Read(path))?;
    let (tenant, parsed) = (requester.auth.tenant, EntryPath::stored(path)?);
    let mut scan = Scan::new(rows, query)?;
    if scan.record.is_empty() {
        return Ok(scan.page);
    }
    let exists = entry_at(&TreeView::new(rows, tenant)?, tenant, path)?.is_some_and(|entry| !entry.is_link());
    let target = if exists { None } else { follow(rows, query.caller, &requester, parsed)? };
    let (requester, real_path) = target.as_ref().map_or((&requester, path), |to| (&to.requester, &to.path));
    // A grant on a directory gives no access to the history of a bucket.
    scan.tree(requester.auth.tenant, real_path, requester.restricted_home.is_none())?;
    for file in &mut scan.page.files {
        file.path = format!("{path}{}", file.path.strip_prefix(real_path).unwrap_or_default());
    }
    Ok(scan.page)
}

/// Refuses to make a file of a manifest if one of its first [`PUBLISH_CHECK_CHUNKS_MAX`] chunks cannot be read. The
/// chunks may have been referenced long ago, by an upload or by the source of a copy.
///
/// # Errors
/// `data_lost`, or `overloaded` if the chunk may return.
pub(crate) fn check_manifest(rows: &dyn Rows, tenant: TenantId, manifest: ManifestId) -> OpResult<()> {
    let record = affecting_files(rows, None)?;
    if record.is_empty() {
        return Ok(());
    }
    let (hashes, _) = chunks(rows, tenant, manifest, 0, PUBLISH_CHECK_CHUNKS_MAX)?;
    prefetch(rows, tenant, &hashes)?;
    let Some((volume, is_abandoned)) = worst_loss(rows, &record, tenant, &hashes, false)? else {
        return Ok(());
    };
    let (code, advice) = match is_abandoned {
        true => (ErrorCode::DataLost, "upload the whole file again"),
        false => (ErrorCode::Overloaded, "try again later, or upload the whole file again"),
    };
    refuse(code, format!("some of the file's data, in volume {volume}, cannot be read; {advice}"))
}

pub(crate) fn affecting_files(rows: &dyn Rows, only: Option<VolumeId>) -> Result<Record, RowsError> {
    let mut record = record(rows)?;
    record.retain(|volume, row| row.may_affect_files() && only.is_none_or(|only| only == *volume));
    Ok(record)
}

/// One page in progress.
struct Scan<'s> {
    rows: &'s dyn Rows,
    record: Record,
    with_doubtful: bool,
    from: Option<&'s LossCursor>,
    /// The rows and chunks that this page may still examine.
    budget: usize,
    page: LostFiles,
}

impl<'s> Scan<'s> {
    fn new(rows: &'s dyn Rows, query: &'s LostFilesQuery) -> Result<Self, RowsError> {
        let (record, from) = (affecting_files(rows, query.volume)?, query.from.as_ref());
        let page =
            LostFiles { is_auditing: record.values().any(|row| !row.is_audited), ..LostFiles::default() };
        Ok(Self {
            rows,
            record,
            with_doubtful: query.with_doubtful,
            from,
            budget: LOST_FILES_LOOKUPS_MAX,
            page,
        })
    }

    fn all_trees(mut self) -> Result<LostFiles, RowsError> {
        let mut tenants = keys::all(Family::Tenant);
        let resumed = self.from.and_then(|from| keys::tenant_in(from.key.get(..=keys::ID_BYTES)?));
        if let Some(tenant) = resumed {
            tenants.start = keys::tenant(tenant);
        }
        while self.page.next.is_none() && !self.record.is_empty() {
            let Some((key, value)) = first(self.rows, &tenants, Order::Forward)? else { break };
            let tenant = keys::tenant_in(&key).ok_or_else(|| RowsError::truncated_key(Family::Tenant))?;
            let (listed, name) = (self.page.files.len(), TenantRow::decode(&value)?.name);
            self.from = self.from.filter(|_| resumed == Some(tenant));
            self.tree(tenant, "", true)?;
            self.page.files.iter_mut().skip(listed).for_each(|file| file.tree = Some(name.clone()));
            tenants.start = keys::under(key).end;
        }
        Ok(self.page)
    }

    fn tree(&mut self, tenant: TenantId, path: &str, with_history: bool) -> Result<(), RowsError> {
        let (tree, entry) = (TreeView::new(self.rows, tenant)?, keys::entry(tenant, path.as_bytes()));
        let (entries, history) = match keys::is_directory(&entry) {
            true => (keys::under(entry), history_under(tenant, path.as_bytes())),
            false => (entry.clone()..[entry, vec![0]].concat(), history_of(tenant, path.as_bytes())),
        };
        self.range(&tree, tenant, entries)?;
        if with_history && self.page.next.is_none() {
            self.range(self.rows, tenant, history)?;
        }
        if with_history && path.is_empty() && self.page.next.is_none() {
            self.range(self.rows, tenant, saved::entries(tenant))?;
        }
        Ok(())
    }

    /// Examines the entries or versions in `range`. A cursor can only narrow the range.
    fn range(&mut self, tree: &dyn Rows, tenant: TenantId, mut range: Range<Key>) -> Result<(), RowsError> {
        if let Some(from) = self.from {
            range.start = range.start.max(from.key.clone());
        }
        if range.is_empty() {
            return Ok(());
        }
        let mut files: Vec<(Key, EntryRow, Vec<ContentHash>)> = Vec::new();
        tree.walk(&range, Order::Forward, &mut |key, value| {
            let entry = EntryRow::decode(value)?;
            let number = self.from.filter(|from| from.key == key).map_or(0, |from| from.chunk);
            let (hashes, next) = match entry.content {
                _ if self.budget == 0 => (Vec::new(), Some(number)),
                Content::Chunk(chunk) => (vec![chunk.hash], None),
                Content::Manifest { id, .. } => chunks(self.rows, tenant, id, number, self.budget)?,
                Content::Directory | Content::Empty | Content::Link | Content::Mount => (Vec::new(), None),
            };
            self.budget = self.budget.saturating_sub(hashes.len().max(1));
            self.page.next = next.map(|chunk| LossCursor { key: key.to_vec(), chunk });
            files.push((key.to_vec(), entry, hashes));
            Ok(if next.is_some() { Walk::Stop } else { Walk::Continue })
        })?;
        prefetch(
            self.rows,
            tenant,
            &files.iter().flat_map(|(.., hashes)| hashes).copied().collect::<Vec<_>>(),
        )?;
        for (key, entry, hashes) in files {
            let loss = worst_loss(self.rows, &self.record, tenant, &hashes, self.with_doubtful)?;
            let Some((volume, is_abandoned)) = loss else { continue };
            // The file is listed once, so its other chunks are skipped.
            if let Some(next) = self.page.next.as_mut().filter(|next| next.key == key) {
                next.key.push(0);
                next.chunk = 0;
            }
            let noncurrent = history_in(&key).filter(|_| key.first() == Some(&(Family::History as u8)));
            let path = noncurrent.map_or(keys::entry_path(&key), |(path, _)| path);
            let path =
                match saved::entry_in(&key).filter(|_| key.first() == Some(&(Family::SavedEntry as u8))) {
                    Some((set, path)) => address_of(self.rows, tenant, set, path)?,
                    None => Some(String::from_utf8_lossy(path).into_owned()),
                };
            let Some(path) = path else { continue };
            self.page.files.push(LostFile {
                tree: None,
                path,
                version: noncurrent.map(|_| entry.version_id()),
                size: entry.content.size(),
                volume,
                is_abandoned,
            });
        }
        Ok(())
    }
}

/// Returns whether `record` lists any chunk of a file as lost, and the number of chunks examined. A file with too many
/// to examine counts as lost.
pub(crate) fn may_be_lost(
    rows: &dyn Rows,
    record: &Record,
    tenant: TenantId,
    content: &Content,
) -> Result<(bool, usize), RowsError> {
    let hashes = match content {
        _ if record.is_empty() => return Ok((false, 0)),
        Content::Chunk(chunk) => vec![chunk.hash],
        Content::Manifest { id, .. } => chunks(rows, tenant, *id, 0, PUBLISH_CHECK_CHUNKS_MAX + 1)?.0,
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Vec::new(),
    };
    if hashes.len() > PUBLISH_CHECK_CHUNKS_MAX {
        return Ok((true, hashes.len()));
    }
    prefetch(rows, tenant, &hashes)?;
    Ok((worst_loss(rows, record, tenant, &hashes, false)?.is_some(), hashes.len()))
}

/// The address of a saved entry, or `None` if its set has been discarded.
fn address_of(rows: &dyn Rows, tenant: TenantId, id: u64, path: &[u8]) -> Result<Option<String>, RowsError> {
    let find = |list| read::<SetRow>(rows, &saved::set(tenant, list, id));
    Ok(find(SavedList::Trash)?
        .or(find(SavedList::Snapshots)?)
        .map(|set| set.source().address(&String::from_utf8_lossy(path))))
}

/// Returns up to `max` chunks of a manifest from chunk `number` on, and the number at which more may follow.
fn chunks(
    rows: &dyn Rows,
    tenant: TenantId,
    manifest: ManifestId,
    number: u32,
    max: usize,
) -> Result<(Vec<ContentHash>, Option<u32>), RowsError> {
    let chunks = leaves::chunks_from(rows, tenant, manifest, number, max)?;
    let next = chunks.last().filter(|_| chunks.len() == max).map(|(number, ..)| number + 1);
    Ok((chunks.into_iter().map(|(.., chunk)| chunk.hash).collect(), next))
}

fn copy_key(rows: &dyn Rows, tenant: TenantId, hash: &ContentHash) -> Result<Option<Key>, RowsError> {
    Ok(read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))?.map(|row| keys::copy(hash, row.copy)))
}

/// Loads the rows that [`worst_loss`] reads, because a lookup may cost a round trip.
fn prefetch(rows: &dyn Rows, tenant: TenantId, hashes: &[ContentHash]) -> Result<(), RowsError> {
    rows.prefetch(hashes.iter().map(|hash| keys::content_ref(tenant, hash)).collect())?;
    let copies = hashes.iter().filter_map(|hash| copy_key(rows, tenant, hash).transpose());
    rows.prefetch(copies.collect::<Result<_, _>>()?)
}

/// Returns the volume of a content that cannot be read, and whether its copy was abandoned. One that was not
/// abandoned takes precedence, because an operator has yet to act on it.
fn worst_loss(
    rows: &dyn Rows,
    record: &Record,
    tenant: TenantId,
    hashes: &[ContentHash],
    with_doubtful: bool,
) -> Result<Option<(VolumeId, bool)>, RowsError> {
    let mut abandoned = None;
    for hash in hashes {
        if let Some(key) = copy_key(rows, tenant, hash)?
            && let Some(CopyRow { copy, .. }) = read(rows, &key)?
            && let Some(volume) = volume_of(&copy)
            && let Some(row) = record.get(&volume)
        {
            match readability_in(Some(row), copy.state) {
                Readability::Doubtful if with_doubtful => return Ok(Some((volume, false))),
                Readability::Readable | Readability::Doubtful => {}
                Readability::Unreadable => return Ok(Some((volume, false))),
                Readability::Abandoned => abandoned = abandoned.or(Some((volume, true))),
            }
        }
    }
    Ok(abandoned)
}
