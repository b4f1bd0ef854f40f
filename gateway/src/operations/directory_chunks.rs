//! Lists the chunks of the files below a directory, in bounded pages. A page can end within a large file.

use std::fmt;

use hay_cluster_client::filer::{ListQuery, Resolved};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, LIST_PAGE_INLINE_MAX};
use hay_common::model::{EntryInfo, EntryKind, LocatedChunk};

use super::read::{ChunkPage, Lookup, list_chunks, look_up};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::TIER_PAGE_ITEMS_MAX;
use crate::transfer::download::plan::end_of;
use crate::transfer::download::reader::check_not_abandoned;

/// Where a page starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The last entry that was reached, relative to the directory.
    path: String,
    /// The first byte of that file that has not been listed, if there is one.
    offset: Option<u64>,
}

impl Cursor {
    /// An empty text is the start.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let invalid =
            || Failure::new(ErrorCode::InvalidArgument, "`after` must be the previous page's `next`");
        let (offset, path) = text.split_once(':').ok_or_else(invalid)?;
        let offset = Some(offset).filter(|offset| !offset.is_empty()).map(str::parse).transpose();
        Ok(Self { path: path.to_owned(), offset: offset.map_err(|_| invalid())? })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.offset {
            Some(offset) => write!(f, "{offset}:{}", self.path),
            None => write!(f, ":{}", self.path),
        }
    }
}

/// One page of a directory's chunks.
#[derive(Default)]
pub(crate) struct DirectoryChunks {
    /// The files that end in this page.
    pub(crate) files: u64,
    /// In the order of their paths, without staged data.
    pub(crate) chunks: Vec<LocatedChunk>,
    /// Bytes that are known to be lost, or whose share has been revoked.
    pub(crate) unreadable_bytes: u64,
    pub(crate) next: Option<Cursor>,
}

/// Lists the page at `cursor`, which ends at about `page_bytes`. Links and mounts below the directory are not followed.
pub(crate) async fn directory_chunks(
    app: &App,
    caller: Authenticated,
    mut directory: String,
    cursor: Cursor,
    page_bytes: u64,
) -> Result<DirectoryChunks, Failure> {
    if !directory.is_empty() && !directory.ends_with('/') {
        directory.push('/');
    }
    let found = look_up(app, Lookup::new(directory.clone(), caller), ChunkPage::at(0).limit(0)).await?;
    let (caller, directory) = found.map_or((caller, directory), |found| (found.caller, found.path));
    let page = DirectoryChunks::default();
    let mut walk = Walk { app, caller, directory, cursor, page, entries: 0, bytes_left: page_bytes };
    walk.continue_file().await?;
    while !walk.is_full() {
        if walk.add_entries().await? == Rest::None {
            return Ok(walk.page);
        }
    }
    Ok(DirectoryChunks { next: Some(walk.cursor), ..walk.page })
}

/// What follows the cursor.
#[derive(PartialEq, Eq)]
enum Rest {
    More,
    None,
}

struct Walk<'a> {
    app: &'a App,
    caller: Authenticated,
    directory: String,
    cursor: Cursor,
    page: DirectoryChunks,
    entries: usize,
    bytes_left: u64,
}

impl Walk<'_> {
    fn is_full(&self) -> bool {
        self.bytes_left == 0 || self.entries.max(self.page.chunks.len()) >= TIER_PAGE_ITEMS_MAX
    }

    /// Adds one batch of the entries after the cursor, or as many as fit.
    async fn add_entries(&mut self) -> Result<Rest, Failure> {
        let filer = &self.app.deps.filer;
        let query = ListQuery {
            directory: self.directory.clone(),
            prefix: String::new(),
            recursive: true,
            limit: LIST_PAGE_INLINE_MAX,
            after: self.cursor.path.clone(),
        };
        let listed = filer.call(token(&self.caller), query).await?;
        let is_file = |entry: &EntryInfo| entry.kind == EntryKind::File;
        let files = listed.entries.iter().filter(|entry| is_file(entry));
        let paths: Vec<_> = files.map(|entry| entry.path.clone()).collect();
        let first_chunk = ChunkPage::at(0).limit(1).into();
        let mut resolved = match paths.is_empty() {
            true => Vec::new().into_iter(),
            false => filer.resolve_all(token(&self.caller), &paths, first_chunk).await?.into_iter(),
        };
        for entry in &listed.entries {
            if self.is_full() {
                return Ok(Rest::More);
            }
            self.entries += 1;
            let path = entry.path.strip_prefix(self.directory.as_str()).unwrap_or(&entry.path);
            self.cursor = Cursor { path: path.to_owned(), offset: None };
            if is_file(entry)
                && let Some(file) = resolved.next()
            {
                self.add_chunks(file, entry.size)?;
                self.continue_file().await?;
            }
        }
        Ok(if listed.more || self.cursor.offset.is_some() { Rest::More } else { Rest::None })
    }

    /// Adds the rest of the file at the cursor, or as much as fits.
    async fn continue_file(&mut self) -> Result<(), Failure> {
        while let Some(offset) = self.cursor.offset.filter(|_| !self.is_full()) {
            let lookup = Lookup::new(format!("{}{}", self.directory, self.cursor.path), self.caller);
            let by_bytes = usize::try_from(self.bytes_left.div_ceil(CHUNK_BYTES_MAX as u64));
            let limit = by_bytes.unwrap_or(usize::MAX).min(TIER_PAGE_ITEMS_MAX - self.page.chunks.len());
            let accepts_ciphertext = true;
            let file = list_chunks(self.app, lookup, offset, limit, accepts_ciphertext).await;
            self.add_chunks(file.map(|(entry, chunks)| Resolved { entry, chunks }), 0)?;
        }
        Ok(())
    }

    /// Adds chunks of the file at the cursor, and moves the cursor behind them. If the file cannot be resolved,
    /// `listed_bytes` count as unreadable.
    fn add_chunks(&mut self, file: Result<Resolved, Failure>, listed_bytes: u64) -> Result<(), Failure> {
        self.cursor.offset = None;
        let Resolved { entry, chunks } = match file {
            Ok(resolved) => resolved,
            Err(failure) => match failure.code {
                // The file has gone since it was listed.
                ErrorCode::NotFound | ErrorCode::IsDirectory | ErrorCode::NotDirectory => return Ok(()),
                ErrorCode::ShareWithdrawn | ErrorCode::DataLost | ErrorCode::Corrupt => {
                    self.page.files += 1;
                    self.page.unreadable_bytes += listed_bytes;
                    return Ok(());
                }
                _ => return Err(failure),
            },
        };
        self.cursor.offset = chunks.last().map(end_of).filter(|end| *end < entry.size);
        self.page.files += u64::from(self.cursor.offset.is_none());
        for located in chunks {
            let bytes = u64::from(located.chunk.size);
            self.bytes_left = self.bytes_left.saturating_sub(bytes);
            match check_not_abandoned(&located) {
                Ok(()) => self.page.chunks.push(LocatedChunk { staged: None, key_material: None, ..located }),
                Err(_) => self.page.unreadable_bytes += bytes,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_survives_its_text() {
        for offset in [None, Some(8)] {
            let cursor = Cursor { path: "7:a/b".to_owned(), offset };
            assert_eq!(Cursor::parse(&cursor.to_string()), Ok(cursor));
        }
        assert_eq!(Cursor::parse(""), Ok(Cursor::default()));
        assert!(Cursor::parse("a").is_err() && Cursor::parse("-1:a").is_err());
    }
}
