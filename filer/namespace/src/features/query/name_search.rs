//! Finds entries below a directory by a part of their names. There is no index, so each page examines a bounded
//! number of entries. A search shows exactly what listing one directory after another would show.

use hay_common::error::ErrorCode;
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_common::model::EntryInfo;
use hay_metadata::lookup::{ListQuery, SearchPage, SearchQuery};
use unicode_normalization::UnicodeNormalization;

use super::listing::{PageBuilder, read_directory, start_after};
use crate::access::permissions::Requester;
use crate::command::Caller;
use crate::limits::{DENIAL_STEPS_MAX, SEARCH_EXAMINED_MAX};
use crate::rows::{OpResult, Order, Rows, Walk, refuse};
use crate::schema::keys;
use crate::schema::shared_namespaces::MOUNT_DIRECTORY;
use crate::schema::values::{EntryRow, Row};

/// Returns the next page of a search.
///
/// # Errors
/// As [`super::list`].
pub fn search(rows: &dyn Rows, caller: Caller, query: &SearchQuery) -> OpResult<SearchPage> {
    let SearchQuery { directory, name, limit, after } = query.clone();
    if !(1..=SEGMENT_BYTES_MAX).contains(&name.len()) || name.contains('/') {
        let text = format!("`name` must be 1 to {SEGMENT_BYTES_MAX} bytes of a name, without a slash");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let listing = ListQuery { directory, prefix: String::new(), recursive: true, limit, after };
    let (entries, Progress { mounts, next }) =
        read_directory(rows, caller, &listing, |rows, requester, listing| {
            scan(rows, requester, listing, &fold(&name))
        })?;
    let mounts = mounts.iter().map(|mount| format!("{}{mount}/", query.directory)).collect();
    Ok(SearchPage { entries, mounts, next })
}

/// The paths are relative to the searched directory.
#[derive(Default)]
struct Progress {
    mounts: Vec<String>,
    next: Option<String>,
}

fn scan(
    rows: &dyn Rows,
    requester: &Requester,
    query: &ListQuery,
    wanted: &str,
) -> OpResult<(Vec<EntryInfo>, Progress)> {
    let (tenant, mut page) = (requester.auth.tenant, PageBuilder::new(rows, requester, query.limit));
    page.denials.check_listing(&query.directory, false)?;
    let prefix = keys::entry(tenant, query.directory.as_bytes());
    let range = start_after(prefix.clone(), query)..keys::under(prefix).end;
    let relative = |path: &str| path.get(query.directory.len()..).unwrap_or_default().to_owned();
    // The caller may list this directory, and those between it and the searched one.
    let mut listable = query.directory.clone();
    let (mut progress, mut last, mut examined) = (Progress::default(), None, 0);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let is_spent = examined >= SEARCH_EXAMINED_MAX || page.denials.steps > DENIAL_STEPS_MAX;
        if last.is_some() && (is_spent || page.is_full()) {
            progress.next = last.take();
            return Ok(Walk::Stop);
        }
        examined += 1;
        let path = String::from_utf8_lossy(keys::entry_path(key));
        let trimmed = path.trim_end_matches('/');
        // Every ancestor is checked, because the caller can send a cursor that points into a hidden directory.
        for ancestor in trimmed.match_indices('/').filter_map(|(slash, _)| path.get(..=slash)) {
            if !listable.starts_with(ancestor) {
                if page.denials.denies_listing(ancestor, false)? {
                    return Ok(Walk::Seek(keys::under(keys::entry(tenant, ancestor.as_bytes())).end));
                }
                ancestor.clone_into(&mut listable);
            }
        }
        let name = trimmed.rsplit('/').next().unwrap_or_default();
        if fold(name).contains(wanted) {
            page.add(key, value)?;
        }
        if path.strip_prefix(MOUNT_DIRECTORY) == Some(name) && EntryRow::decode(value)?.is_mount() {
            progress.mounts.push(relative(&path));
        }
        // The caller sees the cursor, so it never names a hidden entry.
        last = Some(relative(&path));
        Ok(Walk::Continue)
    })?;
    Ok((page.entries, progress))
}

/// Removes differences of letter case, accents and Unicode composition. macOS often stores decomposed names.
fn fold(name: &str) -> String {
    if name.is_ascii() {
        return name.to_ascii_uppercase();
    }
    // Both conversions together map ẞ, ß and ss to one form, and likewise the two small sigmas.
    let letters = name.nfd().flat_map(char::to_lowercase).flat_map(char::to_uppercase);
    letters.filter(|letter| !('\u{300}'..='\u{36f}').contains(letter)).nfc().collect()
}
