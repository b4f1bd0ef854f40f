//! Streams a directory as a tar or zip archive.
//!
//! The directory is listed page by page while streaming. Each file is resolved as the caller shortly before the
//! stream reaches it, so revocations apply midway. An unreadable file is skipped and reported if none of it has been
//! sent, as is a file with the name of a directory. A failure within a file aborts the archive.

mod read_ahead;
mod source;

use std::mem::take;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use hay_api::ArchiveFormat;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{ARCHIVE_SKIPPED_REPORT_BYTES_MAX, LIST_PAGE_INLINE_MAX};
use hay_common::name_clashes::NAME_CLASH;
use tokio::sync::mpsc;

use super::read::{ChunkPage, Lookup, look_up};
use crate::admission::Admission;
use crate::admission::pace::Speed;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{DOWNLOAD_PIECE_BYTES, MULTI_FILE_TRANSFER_PERMITS};
use crate::memory::archives::IndexReservation;
use crate::message::reply::ReplyBody;
use crate::operations::archive_format::{Archive, ArchiveEntry, entry_name, index_bytes};
use crate::transfer::download::producer::{PartStream, StreamItem, forward, send, spawn_producer};
use crate::transfer::download::reader::STALLED_READ_TIMEOUT;
use read_ahead::ReadAhead;
use source::{ArchiveSource, EarlyFile, ListedEntry, ListedKind};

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
    spawn_producer(1, |sender| {
        let writer = ArchiveWriter {
            read_ahead: ReadAhead::new(Arc::clone(&source), first_page),
            source,
            sender,
            buffer: Vec::new(),
            format,
            archive: Archive::new(format),
            index_memory,
            index_size: 0,
            omitted: Report::default(),
            renamed: Report::default(),
        };
        writer.run(report_omitted)
    })
    .await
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
    read_ahead: ReadAhead,
    sender: mpsc::Sender<StreamItem>,
    /// Collects small writes into one piece, because each piece costs the connection a system call.
    buffer: Vec<u8>,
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
    async fn run(mut self, report_omitted: impl FnOnce(u64)) -> Result<(), Failure> {
        while let Some((entry, early_file)) = self.read_ahead.next().await? {
            self.add_entry(entry, early_file).await?;
        }
        let Report { count, text } = &self.renamed;
        if *count > 0 {
            let text = format!("{count} names were unsafe to extract and are percent-encoded:\n{text}");
            self.write_report("renamed", text).await?;
        }
        // Clients look for this report in the last entry.
        let Report { count, text } = &self.omitted;
        if *count > 0 {
            // A public link's pages hide unreadable files, so its visitor gets neither names nor reasons.
            let is_public = self.source.caller.public_link().is_some();
            let details = if is_public { "ask the link's sender for them\n" } else { text.as_str() };
            let text = format!("{count} files could not be read and are not in this archive:\n{details}");
            self.write_report("left-out", text).await?;
        }
        report_omitted(self.omitted.count);
        self.flush().await?;
        send(&self.sender, self.archive.end()).await
    }

    async fn add_entry(&mut self, entry: ListedEntry, early_file: EarlyFile) -> Result<(), Failure> {
        let name = self.source.relative(&entry.path);
        let refusal = match (entry.kind, early_file) {
            (ListedKind::Directory, _) => {
                return self
                    .write_header(ArchiveEntry { name, size: 0, modified_ms: entry.modified_ms })
                    .await;
            }
            (ListedKind::ClashingFile, _) => Failure::new(ErrorCode::IsDirectory, NAME_CLASH),
            (ListedKind::File, EarlyFile::Read(file)) => {
                let archive_entry = ArchiveEntry { name, size: file.size, modified_ms: file.modified_ms };
                return self.write_file(archive_entry, &file.parts).await;
            }
            (ListedKind::File, EarlyFile::Refused(reason)) => reason,
            (ListedKind::File, EarlyFile::Deferred) => match self.source.open(entry.path.clone()).await {
                Ok((file, body)) => {
                    let archive_entry = ArchiveEntry { name, size: file.size, modified_ms: file.modified_ms };
                    return self.write_body(archive_entry, body).await;
                }
                Err(reason) => reason,
            },
        };
        if !may_skip(&refusal, entry.is_unreadable) {
            return Err(refusal);
        }
        self.omitted.push(&format!("{name}: {}: {}", refusal.code, refusal.message));
        Ok(())
    }

    async fn write_file(&mut self, archive_entry: ArchiveEntry<'_>, parts: &[Bytes]) -> Result<(), Failure> {
        self.write_header(archive_entry).await?;
        for part in parts {
            for framed in self.archive.data(part.clone()) {
                self.write(&framed).await?;
            }
        }
        self.write_footer().await
    }

    /// Passes a streamed body on without copying it, and without holding shared memory for later files meanwhile.
    async fn write_body(
        &mut self,
        archive_entry: ArchiveEntry<'_>,
        mut body: ReplyBody,
    ) -> Result<(), Failure> {
        if let Some(bytes) = body.buffered_mut() {
            return self.write_file(archive_entry, &[take(bytes)]).await;
        }
        self.read_ahead.release_shared_memory();
        self.write_header(archive_entry).await?;
        self.flush().await?;
        forward(&self.sender, body, |bytes| self.archive.data(bytes)).await?;
        self.write_footer().await
    }

    async fn write_header(&mut self, archive_entry: ArchiveEntry<'_>) -> Result<(), Failure> {
        let name = entry_name(archive_entry.name);
        if name != archive_entry.name {
            self.renamed.push(&name);
        }
        let archive_entry = ArchiveEntry { name: &name, ..archive_entry };
        // Files may have been added since the index size was computed.
        self.index_size += index_bytes(self.format, archive_entry.name);
        self.index_memory.reserve(self.index_size)?;
        let entry_header = self.archive.entry_header(archive_entry);
        self.write(&entry_header).await
    }

    async fn write_footer(&mut self) -> Result<(), Failure> {
        let entry_footer = self.archive.entry_footer();
        self.write(&entry_footer).await
    }

    /// Appends a report as an entry. Its random name avoids collisions with real files.
    async fn write_report(&mut self, kind: &str, text: String) -> Result<(), Failure> {
        let deps = &self.source.app.deps;
        let name = format!("haystore-{kind}-{:08x}.txt", deps.random.u32());
        let archive_entry =
            ArchiveEntry { name: &name, size: text.len() as u64, modified_ms: deps.clock.wall_ms() };
        self.write_file(archive_entry, &[text.into()]).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        for bytes in bytes.chunks(DOWNLOAD_PIECE_BYTES) {
            if self.buffer.len() + bytes.len() > DOWNLOAD_PIECE_BYTES {
                self.flush().await?;
            }
            self.buffer.reserve_exact(DOWNLOAD_PIECE_BYTES - self.buffer.len());
            self.buffer.extend_from_slice(bytes);
        }
        Ok(())
    }

    /// Sends the buffer. A client that has stalled or become slow loses the files that were read into shared memory.
    async fn flush(&mut self) -> Result<(), Failure> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut sending = pin!(send(&self.sender, take(&mut self.buffer)));
        let sent = tokio::time::timeout(STALLED_READ_TIMEOUT, sending.as_mut()).await;
        if sent.is_err() || Admission::current().read_speed() == Speed::Slow {
            self.read_ahead.release_shared_memory();
        }
        match sent {
            Ok(sent) => sent,
            Err(_) => sending.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
