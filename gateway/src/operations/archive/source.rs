//! Lists the directory of an archive and reads its files, as the caller.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use hay_api::ArchiveFormat;
use hay_cluster_client::filer::{ListQuery, Page, Resolved};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_INLINE_MAX};
use hay_common::model::{EntryInfo, EntryKind, LocatedChunk};
use hay_common::name_clashes::NameClashes;

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::ARCHIVE_INDEX_BYTES_MAX;
use crate::memory::downloads::Reservation;
use crate::message::reply::ReplyBody;
use crate::operations::archive_format::index_bytes;
use crate::operations::read::{ChunkPage, FoundEntry, directory_id, read_range, refuse_ciphertext};
use crate::transfer::download::downloader::FileRef;
use crate::transfer::download::reader::read_together;

/// The directory being archived, and the caller who reads it.
pub(super) struct ArchiveSource {
    pub(super) app: Arc<App>,
    pub(super) caller: Authenticated,
    pub(super) directory: String,
}

impl ArchiveSource {
    /// Checks what a filer request does not: the expiry of a token, a presigned URL's directory, and the state of a
    /// public link. It follows the request, because another directory could otherwise take the path in between.
    async fn check_caller(&self) -> Result<(), Failure> {
        self.caller.check_not_expired(self.app.deps.clock.as_ref())?;
        if let Some(id) = self.caller.bound_directory()
            && Box::pin(directory_id(&self.app, self.caller, &self.directory)).await? != Some(id)
        {
            return Err(Failure::new(
                ErrorCode::NotFound,
                "the directory of the presigned URL was moved or deleted",
            ));
        }
        self.app.writes.check_public_link(&self.caller).await
    }

    pub(super) async fn list(&self, after: Option<String>, limit: usize) -> Result<Page, Failure> {
        let after = after.unwrap_or_default();
        let query = ListQuery {
            directory: self.directory.clone(),
            prefix: String::new(),
            recursive: true,
            limit,
            after,
        };
        let page = self.app.deps.filer.call(token(&self.caller), query).await;
        self.check_caller().await.and(page)
    }

    pub(super) fn relative<'p>(&self, path: &'p str) -> &'p str {
        path.strip_prefix(self.directory.as_str()).unwrap_or(path)
    }

    /// Returns the cursor for the next page, if there is one.
    fn next_cursor(&self, page: &Page) -> Option<String> {
        page.entries.last().filter(|_| page.more).map(|last| self.relative(&last.path).to_owned())
    }

    /// Computes the size in bytes of the archive's in-memory index. Stops listing once the limit is exceeded.
    pub(super) async fn index_size(
        &self,
        format: ArchiveFormat,
        first_page: &Page,
    ) -> Result<usize, Failure> {
        let page_bytes = |page: &Page| -> usize {
            page.entries.iter().map(|entry| index_bytes(format, self.relative(&entry.path))).sum()
        };
        let (mut bytes, mut after) = (page_bytes(first_page), self.next_cursor(first_page));
        while after.is_some() && bytes <= ARCHIVE_INDEX_BYTES_MAX {
            let page = self.list(after, LIST_PAGE_DEFAULT).await?;
            bytes += page_bytes(&page);
            after = self.next_cursor(&page);
        }
        Ok(bytes)
    }

    /// Resolves the current version of a file and opens its content.
    pub(super) async fn open(&self, path: String) -> Result<(EntryInfo, ReplyBody), Failure> {
        let filer = &self.app.deps.filer;
        let resolved = filer.resolve(token(&self.caller), path.clone(), ChunkPage::at(0).into()).await;
        let Resolved { entry, chunks } = self.check_caller().await.and(resolved)?;
        check_is_archivable(&entry)?;
        let body = match entry.size {
            0 => ReplyBody::empty(),
            size => {
                let file =
                    FoundEntry { entry: entry.clone(), chunks, path, caller: self.caller, is_hinted: false };
                read_range(&self.app, file, 0..size).await?.into()
            }
        };
        Ok((entry, body))
    }

    /// Resolves the current versions of small files in one call, and reads them together.
    pub(super) async fn read_batch(&self, files: Vec<WantedFile>) -> VecDeque<EarlyFile> {
        if files.is_empty() {
            return VecDeque::new();
        }
        let paths: Vec<_> = files.iter().map(|file| file.path.clone()).collect();
        let first_chunk = ChunkPage::at(0).limit(1).into();
        let resolved = self.app.deps.filer.resolve_all(token(&self.caller), &paths, first_chunk).await;
        let resolved = match self.check_caller().await.and(resolved) {
            Ok(resolved) => resolved,
            Err(failure) => return files.iter().map(|_| EarlyFile::Refused(failure.clone())).collect(),
        };
        let mut chunks = Vec::new();
        let mut early_files: VecDeque<_> = files
            .into_iter()
            .zip(resolved)
            .map(|(file, resolved)| file.plan(resolved, &mut chunks))
            .collect();
        let mut contents = read_together(&self.app.reads, &self.caller, &chunks).await.into_iter();
        for early_file in &mut early_files {
            if let EarlyFile::Read(file) = early_file
                && file.size > 0
            {
                match contents.next() {
                    Some(parts) => {
                        file.parts = parts;
                        file.memory.shrink(file.size as usize);
                        self.app.meters.sent_bytes.increment(file.size);
                    }
                    None => *early_file = EarlyFile::Deferred,
                }
            }
        }
        early_files
    }
}

fn check_is_archivable(entry: &EntryInfo) -> Result<(), Failure> {
    if entry.kind != EntryKind::File || entry.link.is_some() {
        return Err(Failure::new(ErrorCode::IsLink, "the file was replaced by another kind of entry"));
    }
    refuse_ciphertext(entry)
}

/// A listed file that is to be read before its turn.
pub(super) struct WantedFile {
    pub(super) path: String,
    /// The listed size, which `memory` covers.
    pub(super) size: u64,
    pub(super) memory: Reservation,
}

impl WantedFile {
    /// Decides what to do with the file's current version. If its `parts` must still be read, adds their chunk to
    /// `chunks`.
    fn plan(
        self,
        resolved: Result<Resolved, Failure>,
        chunks: &mut Vec<(FileRef, LocatedChunk)>,
    ) -> EarlyFile {
        let resolved = resolved.and_then(|resolved| check_is_archivable(&resolved.entry).map(|()| resolved));
        let Resolved { entry, chunks: first_chunks } = match resolved {
            Ok(resolved) => resolved,
            Err(failure) => return EarlyFile::Refused(failure),
        };
        let EntryInfo { size, modified_ms, content_hash, manifest, .. } = entry;
        if size > 0 {
            let is_whole_file = |located: &LocatedChunk| u64::from(located.chunk.size) == size;
            let only_chunk = first_chunks.into_iter().find(is_whole_file);
            let Some(located) = only_chunk.filter(|_| size <= self.size) else { return EarlyFile::Deferred };
            chunks.push((FileRef { path: self.path, content_hash, manifest, is_hinted: false }, located));
        }
        EarlyFile::Read(BufferedFile { size, modified_ms, parts: Vec::new(), memory: self.memory })
    }
}

/// What became of a file before its turn.
pub(super) enum EarlyFile {
    Read(BufferedFile),
    Refused(Failure),
    /// The file must be opened by itself: it is large, has grown, has several chunks, or was not read at once.
    Deferred,
}

pub(super) struct BufferedFile {
    pub(super) size: u64,
    pub(super) modified_ms: u64,
    pub(super) parts: Vec<Bytes>,
    memory: Reservation,
}

/// The fields of a listed entry that the archive needs. The others would occupy memory while the client is slow.
pub(super) struct ListedEntry {
    pub(super) path: String,
    pub(super) kind: ListedKind,
    pub(super) size: u64,
    pub(super) modified_ms: u64,
    pub(super) has_several_chunks: bool,
    /// For a file: the listing withheld its content hash, because the caller may not read it.
    pub(super) is_unreadable: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListedKind {
    Directory,
    File,
    /// A file with the name of a directory.
    ClashingFile,
}

impl ListedEntry {
    fn new(entry: EntryInfo, kind: ListedKind) -> Self {
        let EntryInfo { path, size, modified_ms, content_hash, chunk_count, .. } = entry;
        Self {
            path,
            kind,
            size,
            modified_ms,
            has_several_chunks: chunk_count > 1,
            is_unreadable: content_hash.is_none(),
        }
    }
}

/// The recursive listing of the directory.
pub(super) struct Listing {
    /// The entries that have been listed, but not yet taken.
    pub(super) entries: VecDeque<ListedEntry>,
    /// `None` after the last page.
    cursor: Option<String>,
    clashes: NameClashes<EntryInfo>,
}

impl Listing {
    pub(super) fn new(source: &ArchiveSource, first_page: Page) -> Self {
        let clashes = NameClashes::<EntryInfo>::new(|entry| (&entry.path, entry.kind == EntryKind::File));
        let mut listing = Self { entries: VecDeque::new(), cursor: None, clashes };
        listing.add(source, first_page);
        listing
    }

    /// Lists until there are `count` entries, or no more.
    pub(super) async fn fill(&mut self, source: &ArchiveSource, count: usize) -> Result<(), Failure> {
        while self.entries.len() < count && self.cursor.is_some() {
            let page = source.list(self.cursor.clone(), LIST_PAGE_INLINE_MAX).await?;
            self.add(source, page);
        }
        Ok(())
    }

    fn add(&mut self, source: &ArchiveSource, mut page: Page) {
        self.cursor = source.next_cursor(&page);
        for file in self.clashes.remove_from(&mut page.entries, self.cursor.is_some()) {
            self.entries.push_back(ListedEntry::new(file, ListedKind::ClashingFile));
        }
        for entry in page.entries {
            let kind = match entry.kind {
                EntryKind::Directory => ListedKind::Directory,
                EntryKind::File => ListedKind::File,
                // Like a recursive listing, an archive does not follow links or mounts.
                EntryKind::Symlink | EntryKind::Mount => continue,
            };
            self.entries.push_back(ListedEntry::new(entry, kind));
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[tokio::test]
    async fn expired_token_stops_the_archive() {
        let app = crate::tests::test_app();
        let token = app.credentials.tokens.issue([1; 32], 1_001, app.deps.random.as_ref());
        let token = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, token)]);
        // The token was valid when the archive started.
        let start_clock = ManualClock::at(1_000);
        let authenticated = Authenticated::from_headers(
            &headers,
            &app.credentials.tokens,
            &app.credentials.issuers,
            start_clock.as_ref(),
        );
        let caller = authenticated.await.unwrap();
        let source = ArchiveSource { app, caller, directory: String::new() };
        let list_error = source.list(None, 1).await.err().map(|error| error.code);
        let open_error = source.open("a".to_owned()).await.err().map(|error| error.code);
        assert_eq!(
            (list_error, open_error),
            (Some(ErrorCode::Unauthenticated), Some(ErrorCode::Unauthenticated))
        );
        let file =
            WantedFile { path: "a".to_owned(), size: 1, memory: source.app.reads.downloads.count_piece(1) };
        let early_file = source.read_batch(vec![file]).await.pop_front();
        assert!(
            matches!(early_file, Some(EarlyFile::Refused(error)) if error.code == ErrorCode::Unauthenticated)
        );
    }
}
