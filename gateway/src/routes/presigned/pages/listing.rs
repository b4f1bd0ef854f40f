//! Selects and orders the entries on a page of a download link's folder, by the console's rules.
//!
//! A page's cursor is a name that it shows. For each page, the gateway lists up to 5,000 entries and sorts them. In a
//! larger folder, it then reads up to about 10,000 entries in byte order to fill the page. If it must omit all of them,
//! the page offers only the archive. A photo's page reads the same listing to find its neighbours, unless the link is
//! to that photo alone.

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

/// The photos before and after a photo, in the order of its folder's pages.
#[derive(Default)]
pub(super) struct Neighbours {
    pub(super) previous: Option<EntryInfo>,
    pub(super) next: Option<EntryInfo>,
}

/// Returns the page that follows the name `after`: in natural order, or in byte order if the folder is too large.
pub(super) async fn list_page(
    app: &App,
    caller: &Authenticated,
    directory: &str,
    after: Option<&str>,
) -> Result<FolderPage, Failure> {
    let Some(mut entries) = list_sorted(app, caller, directory).await? else {
        return list_in_byte_order(app, caller, directory, after).await;
    };
    let is_album = is_album(&entries);
    if let Some(cursor) = after.map(position) {
        entries.retain(|entry| position(&entry.path) > cursor);
    }
    let has_more = entries.len() > LINK_PAGE_ENTRIES_MAX;
    entries.truncate(LINK_PAGE_ENTRIES_MAX);
    Ok(FolderPage { entries, has_more, is_album })
}

/// Returns the photos around the file at `path`. A folder that is too large to sort can only be read forwards.
pub(super) async fn find_neighbours(
    app: &App,
    caller: &Authenticated,
    path: &str,
) -> Result<Neighbours, Failure> {
    let (directory, name) = split_file_path(path);
    let Some(mut photos) = list_sorted(app, caller, directory).await? else {
        let page = list_in_byte_order(app, caller, directory, Some(name)).await?;
        return Ok(Neighbours { previous: None, next: page.entries.into_iter().find(is_photo) });
    };
    photos.retain(is_photo);
    let own = position(name);
    let later = photos.split_off(photos.partition_point(|photo| position(&photo.path) < own));
    let next = later.into_iter().find(|photo| name_of(&photo.path) != name);
    Ok(Neighbours { previous: photos.pop(), next })
}

/// Splits a file's path after the slash of its directory.
pub(super) fn split_file_path(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

/// Returns the whole folder in natural order, or `None` if it is too large.
async fn list_sorted(
    app: &App,
    caller: &Authenticated,
    directory: &str,
) -> Result<Option<Vec<EntryInfo>>, Failure> {
    let limit = LINK_SORTED_ENTRIES_MAX;
    let params = ListParams { directory, prefix: "", recursive: false, limit, after: None };
    let listing = list_directory(app, caller, params).await?;
    if listing.next.is_some() {
        return Ok(None);
    }
    let mut entries: Vec<EntryInfo> = listing.entries.into_iter().filter(is_in_archive).collect();
    entries.sort_by_cached_key(|entry| position(&entry.path));
    Ok(Some(entries))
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
