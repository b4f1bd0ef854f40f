//! Directory listings.

use std::collections::{BTreeSet, HashMap};

use hay_common::error::ErrorCode;
use hay_common::ids::ShareId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX, STORED_PATH_BYTES_MAX};
use hay_common::model::EntryInfo;
use hay_metadata::lookup::ListQuery;
use hay_metadata::s3::S3Action;
use hay_metadata::undo::{Address, Source};

use super::{not_saved, other_form, redact_entry};
use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::access::scope;
use crate::command::Caller;
use crate::contents::imports::is_share_revoked;
use crate::limits::LIST_PAGE_BYTES_MAX;
use crate::rows::renamed_target::rename_budget;
use crate::rows::saved::SavedView;
use crate::rows::scan::Budget;
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, entry_at, has_marker, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::values::{Content, EntryRow, Row};
use crate::tree::directory::not_found;
use crate::tree::follow::{follow, target_of};

/// Returns one page of entries, and whether there are more. A linked directory's entries are listed under the
/// link's path.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `invalid_argument`, `not_found`, `not_directory`; those of
/// [`crate::tree::follow::follow`].
pub fn list(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    query: &ListQuery,
) -> OpResult<(Vec<EntryInfo>, bool)> {
    let caller: Caller = caller.into();
    let (mut entries, more) = read_directory(rows, caller, query, page)?;
    if caller.scope.is_some() {
        // A link's target is outside the scope.
        entries.iter_mut().for_each(|entry| entry.link = None);
    }
    Ok((entries, more))
}

/// Checks the caller's access to the query's directory, and calls `read` where that directory is stored: in the
/// tree, in a snapshot or behind a link.
pub(super) fn read_directory<T>(
    rows: &dyn Rows,
    caller: Caller,
    query: &ListQuery,
    read: impl FnOnce(&dyn Rows, &Requester, &ListQuery) -> OpResult<(Vec<EntryInfo>, T)>,
) -> OpResult<(Vec<EntryInfo>, T)> {
    read_exact_directory(rows, caller, query, read)
        .map_err(|refusal| other_form::with_hint(rows, caller, &query.directory, refusal))
}

fn read_exact_directory<T>(
    rows: &dyn Rows,
    caller: Caller,
    query: &ListQuery,
    read: impl FnOnce(&dyn Rows, &Requester, &ListQuery) -> OpResult<(Vec<EntryInfo>, T)>,
) -> OpResult<(Vec<EntryInfo>, T)> {
    let requester = identify(rows, caller)?;
    scope::check_read(&caller, requester.auth.tenant, &query.directory)?;
    requester.authorize_now(rows, RequiredAccess::Read(&query.directory))?;
    let (tenant, directory) = (
        requester.auth.tenant,
        EntryPath::stored(Address::parse(&query.directory).original.as_str())?.require_directory()?,
    );
    if query.after.len() > STORED_PATH_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("`after` must be at most {STORED_PATH_BYTES_MAX} bytes"),
        );
    }
    if query.prefix.len() > STORED_PATH_BYTES_MAX || query.prefix.contains(['/', '\0']) {
        let text =
            "`prefix` must be the start of a name, without a slash; put directories in the listed path";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let tree = TreeView::new(rows, tenant)?;
    let view = SavedView::at(&tree, tenant, &query.directory)?;
    if entry_at(&view, tenant, &query.directory)?.is_some() {
        return read(&view, &requester, query);
    }
    if let Some((source, _)) = Source::split(&query.directory) {
        return not_saved(rows, tenant, &source, directory);
    }
    let Some(target) = follow(rows, caller, &requester, directory)? else {
        return not_found(&tree, tenant, directory);
    };
    let target_tree = TreeView::new(rows, target.tenant())?;
    if target.entry(&target_tree)?.content != Content::Directory {
        let text = format!("{:?} is a link to a file, not to a directory", directory.as_str());
        return refuse(ErrorCode::NotDirectory, text);
    }
    let target_query = ListQuery { directory: target.path.clone(), ..query.clone() };
    let (mut entries, rest) = read(&target_tree, &target.requester, &target_query)?;
    for entry in &mut entries {
        let relative_path = entry.path.strip_prefix(&target.path).unwrap_or(&entry.path);
        entry.path = format!("{}{relative_path}", query.directory);
    }
    Ok((entries, rest))
}

/// Collects the entries of a page, as far as the caller may see their attributes.
pub(super) struct PageBuilder<'r> {
    rows: &'r dyn Rows,
    requester: Requester,
    limit: usize,
    bytes: usize,
    is_revoked_by_share: HashMap<ShareId, bool>,
    /// For all links of the page. Once it is spent, they show their original targets.
    rename_budget: Budget,
    pub denials: Denials<'r>,
    pub entries: Vec<EntryInfo>,
}

impl<'r> PageBuilder<'r> {
    pub fn new(rows: &'r dyn Rows, requester: &Requester, limit: usize) -> Self {
        Self {
            rows,
            requester: *requester,
            limit: if limit == 0 { LIST_PAGE_DEFAULT } else { limit.min(LIST_PAGE_MAX) },
            bytes: 0,
            is_revoked_by_share: HashMap::new(),
            rename_budget: rename_budget(),
            denials: Denials::new(rows, requester),
            entries: Vec::new(),
        }
    }

    pub fn is_full(&self) -> bool {
        self.entries.len() == self.limit || self.bytes >= LIST_PAGE_BYTES_MAX
    }

    pub fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), RowsError> {
        let (rows, requester) = (self.rows, self.requester);
        // The 128 bytes allow for the entry's other fields and framing in the reply.
        self.bytes += key.len() + value.len() + 128;
        let path = String::from_utf8_lossy(keys::entry_path(key)).into_owned();
        let entry = EntryRow::decode(value)?;
        let is_unreadable = match entry.source_share() {
            None => false,
            Some(_) if requester.is_foreign() => true,
            Some(share) => match self.is_revoked_by_share.get(&share) {
                Some(known) => *known,
                None => *self.is_revoked_by_share.entry(share).or_insert(is_share_revoked(rows, share)?),
            },
        };
        // Restricted callers may not see a link's target.
        let link = match requester.restricted_home {
            None => target_of(rows, &requester, &entry, &self.rename_budget)?,
            Some(_) => None,
        };
        let is_denied = (entry.content.hash().is_some() || has_marker(&entry))
            && self.denials.denies(S3Action::GetObject, &path, Some(&entry))?;
        let mut info = EntryInfo { link: link.map(Box::new), ..entry.into_info(path) };
        if is_denied {
            // With the hash, one of the tenant's own keys could store the file again without sending it.
            info = EntryInfo { user_metadata: Vec::new(), ..redact_entry(info, false) };
        }
        self.entries.push(if is_unreadable { redact_entry(info, requester.is_foreign()) } else { info });
        Ok(())
    }
}

/// Lists one page of an existing directory.
fn page(rows: &dyn Rows, requester: &Requester, query: &ListQuery) -> OpResult<(Vec<EntryInfo>, bool)> {
    let (tenant, mut page) = (requester.auth.tenant, PageBuilder::new(rows, requester, query.limit));
    page.denials.check_listing(&[query.directory.as_str(), &query.prefix].concat(), query.recursive)?;
    let prefix = keys::entry(tenant, query.directory.as_bytes());
    let (prefix_len, mut range) = (prefix.len(), keys::under([&prefix, query.prefix.as_bytes()].concat()));
    range.start = start_after(prefix, query).max(range.start);
    if range.is_empty() {
        return Ok((Vec::new(), false));
    }
    let mut more = false;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let relative_path = key.get(prefix_len..).unwrap_or_default();
        let slash = relative_path.iter().position(|b| *b == b'/');
        if let Some(slash) = slash.filter(|slash| !query.recursive && slash + 1 < relative_path.len()) {
            // The cursor points inside a subdirectory, so skip the rest of it.
            return Ok(Walk::Seek(past_directory(key, prefix_len + slash)));
        }
        if page.is_full() {
            more = true;
            return Ok(Walk::Stop);
        }
        page.add(key, value)?;
        Ok(match slash {
            // One seek skips the subdirectory, whatever its size.
            Some(slash) if !query.recursive => Walk::Seek(past_directory(key, prefix_len + slash)),
            _ => Walk::Continue,
        })
    })?;
    let PageBuilder { entries, mut denials, .. } = page;
    if Address::parse(&query.directory).original.as_str().is_empty() {
        // A recursive listing of the root also lists buckets.
        let inside = entries
            .iter()
            .filter_map(|entry| Address::parse(&entry.path).original.split_bucket())
            .filter(|(_, key)| !key.is_empty());
        let names: BTreeSet<&str> = inside.map(|(name, _)| name).collect();
        names
            .into_iter()
            .try_for_each(|name| denials.check_listing(&[&query.directory, name, "/"].concat(), true))?;
    }
    Ok((entries, more))
}

/// The first key past all descendants of the directory whose slash is at index `slash`.
fn past_directory(key: &[u8], slash: usize) -> Vec<u8> {
    keys::under(key.get(..=slash).unwrap_or(key).to_vec()).end
}

pub(super) fn start_after(mut prefix: Vec<u8>, query: &ListQuery) -> Vec<u8> {
    prefix.extend_from_slice(query.after.as_bytes());
    if !query.after.is_empty() && query.after.ends_with('/') && !query.recursive {
        return keys::under(prefix).end;
    }
    // Without a cursor this skips the row of the directory itself.
    prefix.push(0);
    prefix
}
