//! Describes what is unreadable in a database, for `hay fsck`. It changes nothing.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use hay_common::disk::Disk;
use hay_common::ids::TenantId;
use hay_consensus::StateError;
use hay_namespace::rows::{Order, Rows, RowsError, Walk, first, read};
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use hay_namespace::schema::values::TenantRow;

use super::engine::{Database, EngineError, PathIndexMode, Tail, all_keys, check_files};
use super::error::engine_error;
use super::layout::{Layout, LayoutError};
use super::machine::layout_error;
use super::verify::{cause_of, snapshot_database, verify};
use crate::limits::{INSPECT_PREFIX_BYTES_MAX, INSPECT_RANGES_MAX};

/// The kinds of rows, each with the first family that belongs to it.
const KINDS: [(Family, &str); 32] = [
    (Family::Format, "counters and global state"),
    (Family::Tenant, "tenants, keys and users"),
    (Family::Entry, "paths"),
    (Family::ContentRef, "references to contents"),
    (Family::Copy, "locations of contents"),
    (Family::Manifest, "chunk lists of large files"),
    (Family::ManifestExpiry, "garbage collection queues"),
    (Family::Change, "change feed"),
    (Family::Staged, "staged contents of small files"),
    (Family::MergeQueue, "deduplication queue"),
    (Family::Session, "sessions and stored replies"),
    (Family::AuditChain, "audit log"),
    (Family::Grant, "permissions"),
    (Family::Share, "shares"),
    (Family::DomainKey, "encryption keys and usage history"),
    (Family::Upload, "resumable uploads and policies"),
    (Family::Bucket, "S3 bucket settings"),
    (Family::History, "S3 object versions"),
    (Family::Multipart, "S3 multipart uploads"),
    (Family::SavedState, "trash and snapshots"),
    (Family::WebhookTarget, "webhooks"),
    (Family::PublicLink, "public links"),
    (Family::Lease, "locks and handles"),
    (Family::LastSignIn, "sign-ins"),
    (Family::KeyPolicy, "policies of keys, and declarations"),
    (Family::DirectoryQuota, "quotas of directories"),
    (Family::MirrorFences, "fences of mirrors"),
    (Family::DayCounts, "traffic and tiers of tenants"),
    (Family::RulesForAll, "webhooks"),
    (Family::Provisioning, "provisioners"),
    (Family::Loan, "quota that uploads borrow"),
    (Family::FormerPath, "renames that links follow"),
];

/// The families whose rows are described with their tenant, whose id follows the family byte.
const TENANT_FAMILIES: [Family; 13] = [
    Family::Entry,
    Family::ContentRef,
    Family::Manifest,
    Family::Refs,
    Family::Change,
    Family::AuditRecord,
    Family::Grant,
    Family::Share,
    Family::History,
    Family::Multipart,
    Family::MultipartPart,
    Family::SavedSet,
    Family::SavedEntry,
];

/// The result of reading a database in full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    /// The database's directory.
    pub dir: PathBuf,
    /// The applied log position as Raft stored it, if it is readable.
    pub applied: Option<Bytes>,
    /// Number of readable rows.
    pub rows: u64,
    /// Total size of their keys and values.
    pub bytes: u64,
    /// One line for each unreadable file or range of rows. Empty if the database is intact.
    pub problems: Vec<String>,
}

impl Inspection {
    fn unreadable(dir: &Path, cause: &str) -> Self {
        let problems = vec![format!("no row is readable: {cause}")];
        Self { dir: dir.to_owned(), applied: None, rows: 0, bytes: 0, problems }
    }
}

/// Inspects the current database of the stopped filer in `filer_dir`. Returns `None` if there is none.
///
/// # Errors
/// Only failures other than corruption, such as a denied permission.
pub fn inspect_state(filer_dir: &Path, disk: &dyn Disk) -> Result<Option<Inspection>, StateError> {
    let layout = Layout::new(filer_dir);
    if layout.is_in_postgres(disk).map_err(layout_error)? {
        return Ok(None);
    }
    let (number, mode) = match layout.current(disk) {
        Ok(None) => return Ok(None),
        Ok(Some(current)) => current,
        Err(error @ LayoutError::Corrupt { .. }) => {
            return Ok(Some(Inspection::unreadable(filer_dir, &error.to_string())));
        }
        Err(error) => return Err(layout_error(error)),
    };
    let dir = layout.state(number);
    let inspected = check_files(mode, &dir, Tail::MayBeTorn).and_then(|()| inspect(mode, &dir));
    let mut inspection = or_unreadable(inspected, &dir)?;
    if !layout.is_current_exact(disk, number, mode).map_err(layout_error)? {
        let path = layout.current_file();
        inspection.problems.push(format!("{} has a corrupt byte; the next start repairs it", path.display()));
    }
    Ok(Some(inspection))
}

/// Inspects the database in a snapshot or a recovery copy.
///
/// # Errors
/// As for [`inspect_state`].
pub fn inspect_snapshot(snapshot: &Path) -> Result<Inspection, StateError> {
    or_unreadable(snapshot_database(snapshot).and_then(|(mode, dir)| inspect(mode, &dir)), snapshot)
}

fn or_unreadable(inspected: Result<Inspection, EngineError>, dir: &Path) -> Result<Inspection, StateError> {
    inspected.or_else(|error| Ok(Inspection::unreadable(dir, &cause_of(error).map_err(engine_error)?)))
}

fn inspect(mode: PathIndexMode, dir: &Path) -> Result<Inspection, EngineError> {
    let verified = verify(mode, dir, &mut |_| true).map(Ok).or_else(|error| cause_of(error).map(Err))?;
    let db = Database::open_read_only(mode, dir)?;
    let (rows, mut start) = (db.latest(), Some(all_keys().start));
    let applied = rows.get(&keys::applied()).ok().flatten().map(Bytes::from);
    let mut found = Inspection { dir: dir.to_owned(), applied, rows: 0, bytes: 0, problems: Vec::new() };
    let first_cause = match verified {
        Ok(totals) => return Ok(Inspection { rows: totals.rows, bytes: totals.bytes, ..found }),
        Err(cause) => cause,
    };
    while let Some(from) = start.take() {
        if found.problems.len() == INSPECT_RANGES_MAX {
            found.problems.push(format!("stopped after {INSPECT_RANGES_MAX} unreadable ranges"));
            break;
        }
        let (before, walked) =
            last_readable(&rows, &(from.clone()..all_keys().end), Order::Forward, &mut found);
        let Err(error) = walked else { break };
        let cause = cause_of(error.into())?;
        let (mut after, last) = (None, before.as_ref().unwrap_or(&from));
        if let Some((resume, next)) = resume_after(&rows, last) {
            // The rows just below `resume` may be readable too.
            let gap = [last.as_slice(), &[0]].concat()..resume.clone();
            after = last_readable(&rows, &gap, Order::Reverse, &mut found).0.or(next);
            start = Some(resume);
        }
        found.problems.push(format!("{}: {cause}", describe_range(&rows, before.as_ref(), after.as_ref())));
    }
    if found.problems.is_empty() {
        found.problems.push(format!("all rows are readable, but a file is corrupt: {first_cause}"));
    }
    Ok(found)
}

/// Counts the rows of `range` up to the first error. Returns the last key that was read.
fn last_readable(
    rows: &dyn Rows,
    range: &Range<Key>,
    order: Order,
    found: &mut Inspection,
) -> (Option<Key>, Result<(), RowsError>) {
    let mut last = None;
    let walked = rows.walk(range, order, &mut |key, value| {
        found.rows += 1;
        found.bytes += (key.len() + value.len()) as u64;
        last = Some(key.to_vec());
        Ok(Walk::Continue)
    });
    (last, walked)
}

/// Finds a key after `last` at which a scan can start, and the first row from there. An engine cannot skip a
/// corrupt block, so this tries ever more distant keys by raising ever earlier bytes of `last`.
fn resume_after(rows: &dyn Rows, last: &[u8]) -> Option<(Key, Option<Key>)> {
    let end = all_keys().end;
    let prefixes = (1..=last.len().min(INSPECT_PREFIX_BYTES_MAX)).rev().filter_map(|len| last.get(..len));
    let candidates = prefixes
        .filter_map(<[u8]>::split_last)
        .flat_map(|(byte, stem)| (*byte..=u8::MAX).skip(1).map(move |raised| [stem, &[raised]].concat()));
    candidates.take_while(|key| *key < end).find_map(|key| {
        let row = first(rows, &(key.clone()..end.clone()), Order::Forward).ok()?;
        Some((key, row.map(|(next, _)| next)))
    })
}

/// Describes the rows between two readable ones. `None` stands for the start or the end of the database.
fn describe_range(rows: &dyn Rows, before: Option<&Key>, after: Option<&Key>) -> String {
    let from = before.map_or(0, |key| kind_index(key));
    let to = after.map_or(KINDS.len() - 1, |key| kind_index(key));
    let kinds: Vec<_> = KINDS.iter().take(to + 1).skip(from).map(|(_, name)| *name).collect();
    format!(
        "unreadable rows ({}) between {} and {}",
        kinds.join("; "),
        before.map_or_else(|| "the start".to_owned(), |key| describe_row(rows, key)),
        after.map_or_else(|| "the end".to_owned(), |key| describe_row(rows, key)),
    )
}

fn kind_index(key: &[u8]) -> usize {
    KINDS.iter().rposition(|(family, _)| key.first() >= Some(&(*family as u8))).unwrap_or(0)
}

fn describe_row(rows: &dyn Rows, key: &[u8]) -> String {
    let (family, rest) = key.split_first().unwrap_or((&0, &[]));
    let kind = KINDS.get(kind_index(key)).map_or("", |(_, name)| name);
    let has_tenant = TENANT_FAMILIES.iter().any(|known| *known as u8 == *family);
    let owner = rest.split_at_checked(ID_BYTES).filter(|_| has_tenant);
    let Some((tenant, path)) = owner.and_then(|(id, path)| Some((TenantId::from_slice(id)?, path))) else {
        return format!("a row in \"{kind}\"");
    };
    let row = read::<TenantRow>(rows, &keys::tenant(tenant)).ok().flatten();
    let name = row.map_or_else(|| tenant.to_string(), |row| row.name);
    match *family == Family::Entry as u8 {
        true => format!("path {:?} of tenant {name}", format!("/{}", String::from_utf8_lossy(path))),
        false => format!("a row in \"{kind}\" of tenant {name}"),
    }
}
