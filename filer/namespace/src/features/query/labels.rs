//! Reports the labels and the protection of files, so that a client can copy the former and compare both.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_metadata::labels::{FileLabels, LABELS_QUERY_PATHS_MAX};
use hay_metadata::s3::{ObjectEncryption, S3Action};
use hay_metadata::undo::Address;

use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::Caller;
use crate::contents::encryption::stated_mode;
use crate::contents::imports::check_import_readable;
use crate::features::leases::handles::readable_entry;
use crate::rows::entry_cache::EntryCache;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, TreeView, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::values::EntryRow;
use crate::tree::follow::follow;
use crate::tree::labels::of_entry;
use crate::tree::versioning::lock::is_locked;

/// Describes each path that leads to a file which the caller may read.
///
/// # Errors
/// `unauthenticated`, `invalid_argument`.
pub fn labels(rows: &dyn Rows, caller: Caller, paths: &[String]) -> OpResult<Vec<Option<FileLabels>>> {
    let requester = identify(rows, caller)?;
    if paths.len() > LABELS_QUERY_PATHS_MAX {
        return refuse(ErrorCode::InvalidArgument, format!("name at most {LABELS_QUERY_PATHS_MAX} paths"));
    }
    rows.prefetch(paths.iter().map(|path| keys::entry(requester.auth.tenant, path.as_bytes())).collect())?;
    let cache = EntryCache::new(rows);
    let mut files = Vec::new();
    for path in paths {
        files.push(unless_refused(find(&cache, caller, &requester, path))?.flatten());
    }
    Ok(files)
}

fn find(rows: &dyn Rows, caller: Caller, requester: &Requester, path: &str) -> OpResult<Option<FileLabels>> {
    requester.authorize_now(rows, RequiredAccess::Read(path))?;
    let original = EntryPath::stored(Address::parse(path).original.as_str())?;
    let tree = TreeView::new(rows, requester.auth.tenant)?;
    if let Some(entry) = readable_entry(&tree, &requester.auth, path)?.filter(|entry| !entry.is_link()) {
        return describe(&tree, requester, path, &entry);
    }
    if Address::has_prefix(path) {
        return Ok(None);
    }
    let Some(target) = follow(rows, caller, requester, original)? else { return Ok(None) };
    let target_tree = TreeView::new(rows, target.tenant())?;
    describe(&target_tree, &target.requester, &target.path, &target.entry(&target_tree)?)
}

fn describe(
    rows: &dyn Rows,
    requester: &Requester,
    path: &str,
    entry: &EntryRow,
) -> OpResult<Option<FileLabels>> {
    // As in S3, the headers of an SSE-C object need its key.
    let Some(hash) = entry.content.hash().filter(|_| !entry.is_ciphertext()) else { return Ok(None) };
    check_import_readable(rows, entry.source_share(), requester.is_foreign())?;
    let mut denials = Denials::new(rows, requester);
    denials.check(S3Action::GetObject, path, Some(entry))?;
    let labels = of_entry(&mut denials, path, entry)?;
    let mut may = |action| denials.denies(action, path, Some(entry)).map(|is_denied| !is_denied);
    let shows_acl = may(S3Action::GetObjectAcl)?;
    let shows_lock = may(S3Action::GetObjectRetention)? && may(S3Action::GetObjectLegalHold)?;
    let object = entry.object();
    let encryption = match object.map(|object| object.encryption) {
        Some(ObjectEncryption::Server) => Some(Encryption::Tenant),
        _ => stated_mode(rows, requester.auth.tenant, Address::parse(path).original.as_str())?,
    };
    Ok(Some(FileLabels {
        hash,
        labels,
        has_acl: shows_acl.then_some(object.is_some_and(|object| !object.acl.is_private())),
        is_locked: shows_lock.then_some(is_locked(entry, log_time(rows)?)),
        encryption: encryption.unwrap_or_default(),
        allows_plaintext: encryption == Some(Encryption::None),
    }))
}
