//! Streams a directory as a tar or zip archive.
//!
//! The directory is listed page by page while streaming. Each file is resolved as the caller when the stream
//! reaches it, so revocations apply midway. An unreadable file is skipped and reported if none of it has been
//! sent, as is a file with the name of a directory. A failure within a file aborts the archive.

use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt};
use hay_api::ArchiveFormat;
use hay_cluster_client::filer::{ListQuery, Page, Resolved};
use hay_cluster_client::run_in_task;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{ARCHIVE_SKIPPED_REPORT_BYTES_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_INLINE_MAX};
use hay_common::model::{EntryInfo, EntryKind};
use hay_common::name_clashes::{NAME_CLASH, NameClashes};
use tokio::sync::mpsc;

use super::read::{ChunkPage, FoundEntry, Lookup, directory_id, look_up, read_range, refuse_ciphertext};
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{
    ARCHIVE_INDEX_BYTES_MAX, ARCHIVE_PREFETCH_FILES, DOWNLOAD_PIECE_BYTES, MULTI_FILE_TRANSFER_PERMITS,
};
use crate::memory::archives::IndexReservation;
use crate::message::reply::ReplyBody;
use crate::operations::archive_format::{Archive, ArchiveEntry, entry_name, index_bytes};
use crate::transfer::download::producer::{PartStream, StreamItem, forward, send, spawn_producer};

/// Starts the archive of a directory. `report_omitted` gets the number of omitted files before the stream ends.
pub(crate) async fn archive_directory(
    app: &Arc<App>,
    caller: Authenticated,
    directory: String,
    format: ArchiveFormat,
    report_omitted: impl FnOnce(u64) + Send + 'static,
) -> Result<PartStream, Failure> {
    app.admission.begin_transfer(&Admission::current(), MULTI_FILE_TRANSFER_PERMITS)?;
    let mut index_memory = app.archives.new_index();
    // A link to the directory is followed here, once, because no file is opened through a link.
    let found = look_up(app, Lookup::new(directory.clone(), caller), ChunkPage::at(0).limit(0)).await?;
    let (caller, directory) = found.map_or((caller, directory), |found| (found.caller, found.path));
    let source = Arc::new(ArchiveSource { app: Arc::clone(app), caller, directory });
    let first_page = source.list(None, LIST_PAGE_INLINE_MAX).await?;
    if format == ArchiveFormat::Zip {
        index_memory.reserve(source.index_size(format, &first_page).await?)?;
    }
    let (archive, omitted, renamed) = (Archive::new(format), Report::default(), Report::default());
    let writer = ArchiveWriter { source, format, archive, index_memory, index_size: 0, omitted, renamed };
    spawn_producer(1, |sender| writer.run(first_page, sender, report_omitted)).await
}

/// The directory being archived, and the caller who reads it.
struct ArchiveSource {
    app: Arc<App>,
    caller: Authenticated,
    directory: String,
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

    async fn list(&self, after: Option<String>, limit: usize) -> Result<Page, Failure> {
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

    fn relative<'p>(&self, path: &'p str) -> &'p str {
        path.strip_prefix(self.directory.as_str()).unwrap_or(path)
    }

    /// Returns the cursor for the next page, if there is one.
    fn next_cursor(&self, page: &Page) -> Option<String> {
        page.entries.last().filter(|_| page.more).map(|last| self.relative(&last.path).to_owned())
    }

    /// Computes the size in bytes of the archive's in-memory index. Stops listing once the limit is exceeded.
    async fn index_size(&self, format: ArchiveFormat, first_page: &Page) -> Result<usize, Failure> {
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
    async fn open(&self, path: String) -> Result<(EntryInfo, ReplyBody), Failure> {
        let filer = &self.app.deps.filer;
        let resolved = filer.resolve(token(&self.caller), path.clone(), ChunkPage::at(0).into()).await;
        let Resolved { entry, chunks } = self.check_caller().await.and(resolved)?;
        if entry.kind != EntryKind::File || entry.link.is_some() {
            return Err(Failure::new(ErrorCode::IsLink, "the file was replaced by another kind of entry"));
        }
        refuse_ciphertext(&entry)?;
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
}

/// The fields of a listed entry that the archive needs.
struct ListedEntry {
    path: String,
    kind: EntryKind,
    size: u64,
    modified_ms: u64,
    /// For a file: the listing withheld its content hash, because the caller may not read it.
    is_unreadable: bool,
}

/// Yields entries in order, opening several small files ahead. Each open runs in its own task: buffered
/// futures are not polled while the client is slow, and could hold resources that other requests need.
fn prefetch_files<T, F>(
    entries: Vec<ListedEntry>,
    open: impl Fn(String) -> F + Send,
) -> impl Stream<Item = (ListedEntry, Option<Result<T, Failure>>)> + Send + Unpin
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let opening = move |entry: ListedEntry| {
        let is_small = entry.kind == EntryKind::File && entry.size <= DOWNLOAD_PIECE_BYTES as u64;
        let opening = is_small.then(|| run_in_task(open(entry.path.clone())));
        async move {
            let opened = match opening {
                Some(opening) => Some(opening.await),
                None => None,
            };
            (entry, opened)
        }
        .boxed()
    };
    futures::stream::iter(entries).map(opening).buffered(ARCHIVE_PREFETCH_FILES)
}

/// A list of entries, one per line, that is appended to the archive. Its text is bounded; its count is exact.
#[derive(Default)]
struct Report {
    count: u64,
    text: String,
}

impl Report {
    fn push(&mut self, line: &str) {
        self.count += 1;
        if self.text.len() < ARCHIVE_SKIPPED_REPORT_BYTES_MAX {
            self.text.extend([line, "\n"]);
        }
    }
}

/// Whether a file that failed to open may be skipped. Transient errors and errors that would affect all files
/// abort the archive instead.
fn may_skip(reason: &Failure, is_unreadable: bool) -> bool {
    match reason.code {
        ErrorCode::NotFound
        | ErrorCode::IsDirectory
        | ErrorCode::NotDirectory
        | ErrorCode::IsLink
        | ErrorCode::ShareWithdrawn
        | ErrorCode::CustomerKeyRequired
        | ErrorCode::DataLost
        | ErrorCode::Corrupt => true,
        // If the listing showed the file as readable, the caller has since lost access to the directory.
        ErrorCode::Forbidden => is_unreadable,
        _ => false,
    }
}

/// State of an archive being streamed.
struct ArchiveWriter {
    source: Arc<ArchiveSource>,
    format: ArchiveFormat,
    archive: Archive,
    index_memory: IndexReservation,
    /// Current size of the in-memory index, in bytes.
    index_size: usize,
    /// Files omitted from the archive.
    omitted: Report,
    /// Entries whose names were changed to be safe.
    renamed: Report,
}

impl ArchiveWriter {
    async fn run(
        mut self,
        mut page: Page,
        sender: mpsc::Sender<StreamItem>,
        report_omitted: impl FnOnce(u64),
    ) -> Result<(), Failure> {
        let mut clashes = NameClashes::<EntryInfo>::new(|entry| (&entry.path, entry.kind == EntryKind::File));
        loop {
            let after = self.source.next_cursor(&page);
            for file in clashes.remove_from(&mut page.entries, after.is_some()) {
                let name = self.source.relative(&file.path);
                self.omitted.push(&format!("{name}: {}: {NAME_CLASH}", ErrorCode::IsDirectory));
            }
            self.send_page(page, &sender).await?;
            let Some(after) = after else { break };
            page = self.source.list(Some(after), LIST_PAGE_INLINE_MAX).await?;
        }
        let Report { count, text } = &self.renamed;
        if *count > 0 {
            let text = format!("{count} names were unsafe to extract and are percent-encoded:\n{text}");
            self.send_report("renamed", text, &sender).await?;
        }
        // Clients look for this report in the last entry.
        let Report { count, text } = &self.omitted;
        if *count > 0 {
            // A public link's pages hide unreadable files, so its visitor gets neither names nor reasons.
            let is_public = self.source.caller.public_link().is_some();
            let details = if is_public { "ask the link's sender for them\n" } else { text.as_str() };
            let text = format!("{count} files could not be read and are not in this archive:\n{details}");
            self.send_report("left-out", text, &sender).await?;
        }
        report_omitted(self.omitted.count);
        send(&sender, self.archive.end()).await
    }

    async fn send_page(&mut self, page: Page, sender: &mpsc::Sender<StreamItem>) -> Result<(), Failure> {
        // Drop the other fields, so that they do not occupy memory while the client is slow.
        let entries = page.entries.into_iter().map(|entry| ListedEntry {
            path: entry.path,
            kind: entry.kind,
            size: entry.size,
            modified_ms: entry.modified_ms,
            is_unreadable: entry.content_hash.is_none(),
        });
        let source = Arc::clone(&self.source);
        let task_source = Arc::clone(&source);
        let mut opened = prefetch_files(entries.collect(), move |path| {
            let task_source = Arc::clone(&task_source);
            async move { task_source.open(path).await }
        });
        while let Some((entry, opened)) = opened.next().await {
            let (name, is_unreadable) = (source.relative(&entry.path), entry.is_unreadable);
            match (entry.kind, opened) {
                (EntryKind::Directory, _) => {
                    let archive_entry = ArchiveEntry { name, size: 0, modified_ms: entry.modified_ms };
                    let entry_header = self.entry_header(archive_entry)?;
                    send(sender, entry_header).await?;
                }
                (EntryKind::File, Some(opened)) => {
                    self.send_file(name, is_unreadable, opened, sender).await?
                }
                (EntryKind::File, None) => {
                    let opened = source.open(entry.path.clone()).await;
                    self.send_file(name, is_unreadable, opened, sender).await?;
                }
                // Like a recursive listing, an archive does not follow links or mounts.
                (EntryKind::Symlink | EntryKind::Mount, _) => {}
            }
        }
        Ok(())
    }

    async fn send_file(
        &mut self,
        name: &str,
        is_unreadable: bool,
        opened: Result<(EntryInfo, ReplyBody), Failure>,
        sender: &mpsc::Sender<StreamItem>,
    ) -> Result<(), Failure> {
        let (entry, body) = match opened {
            Ok(opened) => opened,
            Err(reason) if may_skip(&reason, is_unreadable) => {
                self.omitted.push(&format!("{name}: {}: {}", reason.code, reason.message));
                return Ok(());
            }
            Err(reason) => return Err(reason),
        };
        let entry_header =
            self.entry_header(ArchiveEntry { name, size: entry.size, modified_ms: entry.modified_ms })?;
        send(sender, entry_header).await?;
        forward(sender, body, |bytes| self.archive.data(bytes)).await?;
        self.send_entry_footer(sender).await
    }

    fn entry_header(&mut self, archive_entry: ArchiveEntry<'_>) -> Result<Vec<u8>, Failure> {
        let name = entry_name(archive_entry.name);
        if name != archive_entry.name {
            self.renamed.push(&name);
        }
        let archive_entry = ArchiveEntry { name: &name, ..archive_entry };
        // Files may have been added since the index size was computed.
        self.index_size += index_bytes(self.format, archive_entry.name);
        self.index_memory.reserve(self.index_size)?;
        Ok(self.archive.entry_header(archive_entry))
    }

    async fn send_entry_footer(&mut self, sender: &mpsc::Sender<StreamItem>) -> Result<(), Failure> {
        match self.archive.entry_footer() {
            entry_footer if entry_footer.is_empty() => Ok(()),
            entry_footer => send(sender, entry_footer).await,
        }
    }

    /// Appends a report as an entry. Its random name avoids collisions with real files.
    async fn send_report(
        &mut self,
        kind: &str,
        text: String,
        sender: &mpsc::Sender<StreamItem>,
    ) -> Result<(), Failure> {
        let deps = &self.source.app.deps;
        let name = format!("haystore-{kind}-{:08x}.txt", deps.random.u32());
        let modified_ms = deps.clock.wall_ms();
        let entry_header =
            self.entry_header(ArchiveEntry { name: &name, size: text.len() as u64, modified_ms })?;
        send(sender, entry_header).await?;
        forward(sender, ReplyBody::full(text.into()), |bytes| self.archive.data(bytes)).await?;
        self.send_entry_footer(sender).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::clock::ManualClock;
    use http::{HeaderMap, HeaderValue};

    use super::*;

    #[tokio::test]
    async fn prefetch_progresses_while_the_client_is_slow() {
        let file = |path: &str| ListedEntry {
            path: path.into(),
            kind: EntryKind::File,
            size: 1,
            modified_ms: 0,
            is_unreadable: false,
        };
        let shared_lock = Arc::new(tokio::sync::Mutex::new(()));
        let mut files = prefetch_files(["a", "b", "c"].map(file).into(), |_| {
            let shared_lock = Arc::clone(&shared_lock);
            async move {
                let _held = shared_lock.lock().await;
                tokio::task::yield_now().await;
                Ok(())
            }
        });
        let (first, opened) = files.next().await.unwrap();
        assert!(first.path == "a" && matches!(opened, Some(Ok(()))));
        // Simulate a slow client by not polling the stream.
        let locked = tokio::time::timeout(Duration::from_secs(30), shared_lock.lock()).await;
        assert!(locked.is_ok(), "a prefetched open still holds the lock");
    }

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
    }

    #[test]
    fn only_per_file_errors_are_skipped() {
        let is_skipped = |code, is_unreadable| may_skip(&Failure::new(code, "refused"), is_unreadable);
        assert_eq!(
            [true, false].map(|is_unreadable| is_skipped(ErrorCode::Forbidden, is_unreadable)),
            [true, false]
        );
        assert_eq!(
            [true, false].map(|is_unreadable| is_skipped(ErrorCode::NotFound, is_unreadable)),
            [true; 2]
        );
        assert_eq!(
            [true, false].map(|is_unreadable| is_skipped(ErrorCode::Unavailable, is_unreadable)),
            [false; 2]
        );
    }

    #[test]
    fn report_text_is_bounded() {
        let mut omitted = Report::default();
        (0..100_000).for_each(|_| omitted.push("name: corrupt: damaged"));
        assert_eq!(omitted.count, 100_000);
        assert!(omitted.text.len() < 2 * ARCHIVE_SKIPPED_REPORT_BYTES_MAX);
    }
}
