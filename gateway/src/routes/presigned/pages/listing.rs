//! Selects and orders the entries on a page of a download link's folder, by the console's rules.

use hay_common::error::Failure;
use hay_common::model::{EntryInfo, EntryKind};
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use super::preview::is_photo;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{LINK_PAGE_ENTRIES_MAX, LINK_PAGE_LISTINGS_MAX, LINK_SORTED_ENTRIES_MAX};
use crate::operations::entries::{ListParams, list_directory};
use crate::routes::presigned::target::name_of;

const GRID_PHOTOS_MIN: usize = 4;

/// The entries on one page of a folder.
pub(super) struct FolderPage {
    pub(super) entries: Vec<EntryInfo>,
    pub(super) has_more: bool,
    /// Whether the entries are shown as a grid.
    pub(super) is_album: bool,
}

/// Returns the page that follows the name `after`: in natural order, or in byte order if the folder is too large.
pub(super) async fn list_page(
    app: &App,
    caller: &Authenticated,
    directory: &str,
    after: Option<&str>,
) -> Result<FolderPage, Failure> {
    let limit = LINK_SORTED_ENTRIES_MAX;
    let params = ListParams { directory, prefix: "", recursive: false, limit, after: None };
    let listing = list_directory(app, caller, params).await?;
    if listing.next.is_some() {
        return list_in_byte_order(app, caller, directory, after).await;
    }
    let mut entries: Vec<EntryInfo> = listing.entries.into_iter().filter(is_in_archive).collect();
    let is_album = is_album(&entries);
    if let Some(cursor) = after.map(position) {
        entries.retain(|entry| position(&entry.path) > cursor);
    }
    entries.sort_by_cached_key(|entry| position(&entry.path));
    let has_more = entries.len() > LINK_PAGE_ENTRIES_MAX;
    entries.truncate(LINK_PAGE_ENTRIES_MAX);
    Ok(FolderPage { entries, has_more, is_album })
}

/// Reads past omitted entries until the page is full. Otherwise its cursor or its length would reveal their names.
async fn list_in_byte_order(
    app: &App,
    caller: &Authenticated,
    directory: &str,
    after: Option<&str>,
) -> Result<FolderPage, Failure> {
    let limit = LINK_PAGE_ENTRIES_MAX + 1;
    let mut entries: Vec<EntryInfo> = Vec::new();
    let mut cursor = after.map(str::to_owned);
    for _ in 0..LINK_PAGE_LISTINGS_MAX {
        let params = ListParams { directory, prefix: "", recursive: false, limit, after: cursor.as_deref() };
        let listing = list_directory(app, caller, params).await?;
        entries.extend(listing.entries.into_iter().filter(is_in_archive));
        cursor = listing.next;
        if cursor.is_none() || entries.len() >= limit {
            break;
        }
    }
    let has_more = cursor.is_some() || entries.len() >= limit;
    entries.truncate(LINK_PAGE_ENTRIES_MAX);
    Ok(FolderPage { is_album: is_album(&entries), entries, has_more })
}

fn is_in_archive(entry: &EntryInfo) -> bool {
    match entry.kind {
        EntryKind::Directory => true,
        // A listing withholds the hash of a file that the caller may not read.
        EntryKind::File => entry.content_hash.is_some() && !entry.is_ciphertext,
        EntryKind::Symlink | EntryKind::Mount => false,
    }
}

fn is_album(entries: &[EntryInfo]) -> bool {
    let photos = entries.iter().filter(|entry| is_photo(entry)).count();
    photos >= GRID_PHOTOS_MIN && photos > entries.len() / 2
}

/// Sorts folders before files. The name itself breaks ties, so a cursor neither skips nor repeats an entry.
fn position(path: &str) -> (bool, Vec<u8>, String) {
    let name = name_of(path);
    (!path.ends_with('/'), natural_key(name), name.to_owned())
}

/// Returns a key that ignores case and accents, compares numbers by value, and puts symbols before numbers before
/// letters. A dot is first, so that `scan.pdf` precedes its renamed namesake `scan (2).pdf`.
fn natural_key(name: &str) -> Vec<u8> {
    const DOT: u8 = 0;
    const SYMBOL: u8 = 1;
    const NUMBER: u8 = 2;
    const LETTER: u8 = 3;
    let folded: Vec<char> =
        name.nfd().filter(|c| !is_combining_mark(*c)).flat_map(char::to_lowercase).collect();
    let mut key = Vec::new();
    for run in folded.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit()) {
        let text: String = run.iter().collect();
        if text.starts_with(|c: char| c.is_ascii_digit()) {
            let digits = text.trim_start_matches('0');
            key.push(NUMBER);
            key.extend(u16::try_from(digits.len()).unwrap_or(u16::MAX).to_be_bytes());
            key.extend(digits.bytes());
        } else if text == "." {
            key.push(DOT);
        } else {
            key.push(if text.starts_with(char::is_alphabetic) { LETTER } else { SYMBOL });
            key.extend(text.bytes());
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_natural_order() {
        let names = ["z/", "_a", "01", "1", "2", "10", "99999999999999999999", "Äb", "ac", "img2", "IMG10"];
        let copies = ["scan.pdf", "scan (2).pdf", "scan (10).pdf", "scan-1.pdf", "scan1.pdf"];
        assert!(names.iter().chain(&copies).is_sorted_by(|one, next| position(one) < position(next)));
    }
}
