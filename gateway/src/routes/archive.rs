//! Streams a directory as a tar or zip archive.
//!
//! The directory is listed page by page while streaming. Each file is resolved as the caller when the stream
//! reaches it, so revocations apply midway. An unreadable file is skipped and reported if none of it has been
//! sent. A failure within a file aborts the archive.

use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt};
use hay_client::filer::{Caller, List, Page, Resolved};
use hay_client::on_its_own;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{ARCHIVE_LACKS_BYTES_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_INLINE_MAX};
use hay_common::model::{EntryInfo, EntryKind};
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, TRAILER};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use super::read::{content, wanted};
use super::table::{Operation, Who, run};
use super::{Ask, tree};
use crate::app::{App, token};
use crate::archive::{Archive, ArchiveFormat, Member, entry_name};
use crate::auth::Authenticated;
use crate::download::relay::{Piece, pass, relay, send};
use crate::limits::{ARCHIVE_FILES_AHEAD, ARCHIVE_INDEX_BYTES_MAX, DOWNLOAD_PIECE_BYTES};
use crate::memory::archives::ArchivePlace;
use crate::meters::RouteLabel;
use crate::reply::entry::sandbox;
use crate::reply::{Refusal, Reply, ReplyBody};
use crate::request::json;
use crate::request::path::TreePath;

/// Trailer with the number of files omitted from the archive.
const LEFT_OUT: HeaderName = HeaderName::from_static("x-haystore-left-out");

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/archive", "archiveDirectory", Who::Viewer)
            .to(run!(call => archive(call.app, call.caller, call.ask)))
            .takes::<Archiving>()
            .gives_bytes(ArchiveFormat::Tar.media_type(), [200])
            .gives_bytes(ArchiveFormat::Zip.media_type(), [200])
            .about("Streams a directory tree as a tar or zip archive.")
            .fails([ErrorCode::NotDirectory, ErrorCode::TooLarge, ErrorCode::Overloaded])
            .label(RouteLabel::Get),
    ]
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Archiving {
    /// The directory to archive. Entry names are relative to it.
    path: String,
    #[serde(default)]
    format: ArchiveFormat,
}

async fn archive(app: &Arc<App>, caller: Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    app.whoami(&caller).await?;
    let Archiving { path, format } = json::read(ask.body).await?;
    let (path, caller) = tree::open(app, caller, TreePath::of_json(&path)?).await?;
    let named = format!("{}{}", path.front(), path.as_str());
    let mut place = app.archives.place()?;
    let directory = path.into_directory().as_str().to_owned();
    let folder = Arc::new(Folder { app: Arc::clone(app), caller, directory });
    let first = folder.list(None, LIST_PAGE_INLINE_MAX).await?;
    if format == ArchiveFormat::Zip {
        place.reserve(folder.remembered(format, &first).await?)?;
    }
    let (closing, trailers) = oneshot::channel();
    let archive = Archive::new(format);
    let (lacks, renamed) = (Report::default(), Report::default());
    let work = Sending { folder, format, archive, place, remembered: 0, lacks, renamed };
    let stream = relay(1, |sender| work.run(first, sender, closing)).await?;
    let mut reply = Response::new(ReplyBody::open(stream, trailers));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    sandbox(headers);
    headers.insert(TRAILER, HeaderValue::from(LEFT_OUT));
    if let Ok(value) = HeaderValue::try_from(disposition(&named, format)) {
        headers.insert(CONTENT_DISPOSITION, value);
    }
    Ok(reply)
}

/// Returns a `Content-Disposition` value with the download's file name (RFC 6266).
fn disposition(directory: &str, format: ArchiveFormat) -> String {
    let name = directory.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty());
    let name = utf8_percent_encode(name.unwrap_or("files"), NON_ALPHANUMERIC);
    format!("attachment; filename*=UTF-8''{name}.{}", format.ending())
}

/// The directory being archived, and the caller who reads it.
struct Folder {
    app: Arc<App>,
    caller: Authenticated,
    directory: String,
}

impl Folder {
    /// Returns the caller for a filer request. Token expiry is checked here because the filer does not know
    /// it.
    fn asks(&self) -> Result<Caller, Failure> {
        self.caller.is_still_good(self.app.deps.clock.as_ref())?;
        Ok(token(&self.caller))
    }

    async fn list(&self, after: Option<String>, limit: usize) -> Result<Page, Failure> {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let ask =
            List { directory: self.directory.clone(), prefix: String::new(), recursive: true, limit, after };
        self.app.deps.filer.list(self.asks()?, ask).await
    }

    fn relative<'p>(&self, path: &'p str) -> &'p str {
        path.strip_prefix(self.directory.as_str()).unwrap_or(path)
    }

    /// Returns the cursor for the next page, if there is one.
    fn next(&self, page: &Page) -> Option<String> {
        page.entries.last().filter(|_| page.more).map(|last| self.relative(&last.path).to_owned())
    }

    /// Computes the size in bytes of the archive's in-memory index. Stops listing once the limit is exceeded.
    async fn remembered(&self, format: ArchiveFormat, first: &Page) -> Result<usize, Failure> {
        let of = |page: &Page| -> usize {
            page.entries.iter().map(|entry| format.remembers(self.relative(&entry.path))).sum()
        };
        let (mut bytes, mut after) = (of(first), self.next(first));
        while after.is_some() && bytes <= ARCHIVE_INDEX_BYTES_MAX {
            let page = self.list(after, LIST_PAGE_DEFAULT).await?;
            bytes += of(&page);
            after = self.next(&page);
        }
        Ok(bytes)
    }

    /// Resolves the current version of a file and opens its content.
    async fn open(&self, path: String) -> Result<(EntryInfo, ReplyBody), Failure> {
        let filer = &self.app.deps.filer;
        let Resolved { entry, chunks } = filer.resolve(self.asks()?, wanted(&path, None, false)).await?;
        if entry.kind != EntryKind::File || entry.link.is_some() {
            return Err(Failure::new(ErrorCode::IsLink, "something else has its place by now"));
        }
        let body = match entry.size {
            0 => ReplyBody::empty(),
            size => content(&self.app, &self.caller, path, entry.clone(), chunks, 0..size).await?,
        };
        Ok((entry, body))
    }
}

/// The fields of a listed entry that the archive needs.
struct Listed {
    path: String,
    kind: EntryKind,
    size: u64,
    modified_ms: u64,
    /// For a file: the listing withheld its content hash, because the caller may not read it.
    is_closed: bool,
}

/// Yields entries in order, opening several small files ahead. Each open runs in its own task: buffered
/// futures are not polled while the client is slow, and could hold resources that other requests need.
fn opened_ahead<T, F>(
    listed: Vec<Listed>,
    open: impl Fn(String) -> F + Send,
) -> impl Stream<Item = (Listed, Option<Result<T, Failure>>)> + Send + Unpin
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let opening = move |entry: Listed| {
        let is_small = entry.kind == EntryKind::File && entry.size <= DOWNLOAD_PIECE_BYTES as u64;
        let opening = is_small.then(|| on_its_own(open(entry.path.clone())));
        async move {
            let opened = match opening {
                Some(opening) => Some(opening.await),
                None => None,
            };
            (entry, opened)
        }
        .boxed()
    };
    futures::stream::iter(listed).map(opening).buffered(ARCHIVE_FILES_AHEAD)
}

/// A list of entries, one per line, that is appended to the archive. Its text is bounded; its count is exact.
#[derive(Default)]
struct Report {
    count: u64,
    text: String,
}

impl Report {
    fn note(&mut self, line: &str) {
        self.count += 1;
        if self.text.len() < ARCHIVE_LACKS_BYTES_MAX {
            self.text.extend([line, "\n"]);
        }
    }
}

/// Whether a file that failed to open may be skipped. Transient errors and errors that would affect all files
/// abort the archive instead.
fn may_lack(why: &Failure, is_closed: bool) -> bool {
    match why.code {
        ErrorCode::NotFound
        | ErrorCode::IsDirectory
        | ErrorCode::NotDirectory
        | ErrorCode::IsLink
        | ErrorCode::ShareWithdrawn
        | ErrorCode::Corrupt => true,
        // If the listing showed the file as readable, the caller has since lost access to the directory.
        ErrorCode::Forbidden => is_closed,
        _ => false,
    }
}

/// State of an archive being streamed.
struct Sending {
    folder: Arc<Folder>,
    format: ArchiveFormat,
    archive: Archive,
    place: ArchivePlace,
    /// Current size of the in-memory index, in bytes.
    remembered: usize,
    /// Files omitted from the archive.
    lacks: Report,
    /// Entries whose names were changed to be safe.
    renamed: Report,
}

impl Sending {
    async fn run(
        mut self,
        mut page: Page,
        sender: mpsc::Sender<Piece>,
        closing: oneshot::Sender<HeaderMap>,
    ) -> Result<(), Failure> {
        loop {
            let after = self.folder.next(&page);
            self.send_page(page, &sender).await?;
            let Some(after) = after else { break };
            page = self.folder.list(Some(after), LIST_PAGE_INLINE_MAX).await?;
        }
        let Report { count, text } = &self.renamed;
        if *count > 0 {
            let text = format!("{count} names were unsafe to extract and are percent-encoded:\n{text}");
            self.send_report("renamed", text, &sender).await?;
        }
        // Clients look for this report in the last entry.
        let Report { count, text } = &self.lacks;
        if *count > 0 {
            let text = format!("{count} files could not be read and are not in this archive:\n{text}");
            self.send_report("left-out", text, &sender).await?;
        }
        // Clients that ignore trailers find the same information in the archive.
        let _ = closing.send(HeaderMap::from_iter([(LEFT_OUT, HeaderValue::from(self.lacks.count))]));
        send(&sender, self.archive.end()).await
    }

    async fn send_page(&mut self, page: Page, sender: &mpsc::Sender<Piece>) -> Result<(), Failure> {
        // Drop the other fields, so that they do not occupy memory while the client is slow.
        let listed = page.entries.into_iter().map(|entry| Listed {
            path: entry.path,
            kind: entry.kind,
            size: entry.size,
            modified_ms: entry.modified_ms,
            is_closed: entry.content_hash.is_none(),
        });
        let folder = Arc::clone(&self.folder);
        let reader = Arc::clone(&folder);
        let mut opened = opened_ahead(listed.collect(), move |path| {
            let reader = Arc::clone(&reader);
            async move { reader.open(path).await }
        });
        while let Some((entry, opened)) = opened.next().await {
            let (name, is_closed) = (folder.relative(&entry.path), entry.is_closed);
            match (entry.kind, opened) {
                (EntryKind::Directory, _) => {
                    let member = Member { name, size: 0, modified_ms: entry.modified_ms };
                    let head = self.head(member)?;
                    send(sender, head).await?;
                }
                (EntryKind::File, Some(opened)) => self.send_file((name, is_closed), opened, sender).await?,
                (EntryKind::File, None) => {
                    let opened = folder.open(entry.path.clone()).await;
                    self.send_file((name, is_closed), opened, sender).await?;
                }
                // Like a recursive listing, an archive does not follow links or mounts.
                (EntryKind::Symlink | EntryKind::Mount, _) => {}
            }
        }
        Ok(())
    }

    async fn send_file(
        &mut self,
        (name, is_closed): (&str, bool),
        opened: Result<(EntryInfo, ReplyBody), Failure>,
        sender: &mpsc::Sender<Piece>,
    ) -> Result<(), Failure> {
        let (entry, body) = match opened {
            Ok(opened) => opened,
            Err(why) if may_lack(&why, is_closed) => {
                self.lacks.note(&format!("{name}: {}: {}", why.code, why.message));
                return Ok(());
            }
            Err(why) => return Err(why),
        };
        let head = self.head(Member { name, size: entry.size, modified_ms: entry.modified_ms })?;
        send(sender, head).await?;
        pass(sender, body, |bytes| self.archive.data(bytes)).await?;
        self.send_tail(sender).await
    }

    fn head(&mut self, member: Member<'_>) -> Result<Vec<u8>, Failure> {
        let name = entry_name(member.name);
        if name != member.name {
            self.renamed.note(&name);
        }
        let member = Member { name: &name, ..member };
        // Files may have been added since the index size was computed.
        self.remembered += self.format.remembers(member.name);
        self.place.reserve(self.remembered)?;
        Ok(self.archive.head(member))
    }

    async fn send_tail(&mut self, sender: &mpsc::Sender<Piece>) -> Result<(), Failure> {
        match self.archive.tail() {
            tail if tail.is_empty() => Ok(()),
            tail => send(sender, tail).await,
        }
    }

    /// Appends a report as an entry. Its random name avoids collisions with real files.
    async fn send_report(
        &mut self,
        kind: &str,
        text: String,
        sender: &mpsc::Sender<Piece>,
    ) -> Result<(), Failure> {
        let deps = &self.folder.app.deps;
        let name = format!("haystore-{kind}-{:08x}.txt", deps.random.u32());
        let modified_ms = deps.clock.wall_ms();
        let head = self.head(Member { name: &name, size: text.len() as u64, modified_ms })?;
        send(sender, head).await?;
        pass(sender, ReplyBody::whole(text.into()), |bytes| self.archive.data(bytes)).await?;
        self.send_tail(sender).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn a_browser_is_told_a_name_that_can_be_kept() {
        for (directory, expected) in [
            ("photos/2026/", "2026.zip"),
            ("", "files.zip"),
            ("tenant:acme/", "tenant%3Aacme.zip"),
            ("a b\"\r\nü/", "a%20b%22%0D%0A%C3%BC.zip"),
        ] {
            let expected = format!("attachment; filename*=UTF-8''{expected}");
            assert_eq!(disposition(directory, ArchiveFormat::Zip), expected);
        }
    }

    #[tokio::test]
    async fn a_file_that_waits_for_its_turn_keeps_nothing_from_others() {
        let file = |path: &str| Listed {
            path: path.into(),
            kind: EntryKind::File,
            size: 1,
            modified_ms: 0,
            is_closed: false,
        };
        let needed = Arc::new(tokio::sync::Mutex::new(()));
        let mut files = opened_ahead(["a", "b", "c"].map(file).into(), |_| {
            let needed = Arc::clone(&needed);
            async move {
                let _held = needed.lock().await;
                tokio::task::yield_now().await;
                Ok(())
            }
        });
        let (first, opened) = files.next().await.unwrap();
        assert!(first.path == "a" && matches!(opened, Some(Ok(()))));
        // Simulate a slow client by not polling the stream.
        let others = tokio::time::timeout(Duration::from_secs(30), needed.lock()).await;
        assert!(others.is_ok(), "one that waits has it");
    }

    #[tokio::test]
    async fn a_token_that_is_over_opens_no_further_file() {
        let app = crate::faults::app_alone();
        let token = app.tokens.issue([1; 32], 1_001, app.deps.random.as_ref());
        let token = HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, token)]);
        // The token was valid when the archive started.
        let then = ManualClock::at(1_000);
        let shown = Authenticated::from_headers(&headers, (&app.tokens, &app.issuers), then.as_ref());
        let caller = shown.await.unwrap();
        let folder = Folder { app, caller, directory: String::new() };
        let listed = folder.list(None, 1).await.err().map(|refused| refused.code);
        let opened = folder.open("a".to_owned()).await.err().map(|refused| refused.code);
        assert_eq!((listed, opened), (Some(ErrorCode::Unauthenticated), Some(ErrorCode::Unauthenticated)));
    }

    #[test]
    fn a_file_is_left_out_that_is_closed_and_none_when_all_are() {
        let lacks = |code, is_closed| may_lack(&Failure::new(code, "refused"), is_closed);
        assert_eq!([true, false].map(|is_closed| lacks(ErrorCode::Forbidden, is_closed)), [true, false]);
        assert_eq!([true, false].map(|is_closed| lacks(ErrorCode::NotFound, is_closed)), [true; 2]);
        assert_eq!([true, false].map(|is_closed| lacks(ErrorCode::Unavailable, is_closed)), [false; 2]);
    }

    #[test]
    fn what_is_said_of_missing_files_has_an_end() {
        let mut lacks = Report::default();
        (0..100_000).for_each(|_| lacks.note("name: corrupt: damaged"));
        assert_eq!(lacks.count, 100_000);
        assert!(lacks.text.len() < 2 * ARCHIVE_LACKS_BYTES_MAX);
    }
}
