//! Reads a local file for upload, and detects whether it changed while being read.
//!
//! A large file is read in pieces: buffers of `PIECE_BYTES`, which are unrelated to the server's chunks.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hay_common::buffers::Buffers;
use hay_common::codec::Encoder;
use hay_common::hashing::{ContentHasher, Md5, content_hash};
use hay_common::ids::ContentHash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_http_client::Piece;
use hay_transfer_types::Progress;
use rustix::fs::OFlags;
use tokio::sync::mpsc;

/// Files up to this size are read in one piece, and can be resent from memory.
pub const IN_MEMORY_BYTES_MAX: u64 = 1 << 20;
const PIECE_BYTES: usize = 256 << 10;
/// The number of samples that show whether a file is compressible.
const SAMPLES: u64 = 4;
const SAMPLE_BYTES: u64 = 16 << 10;

/// The buffers of chunks that have been sent. The next chunk is read at once, so two are enough.
static CHUNK_BUFFERS: LazyLock<Buffers> = LazyLock::new(|| Buffers::new(CHUNK_BYTES_MAX, 2));

/// Why a local file cannot be uploaded.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The file cannot be opened or read.
    #[error("cannot read: {0}")]
    Io(#[from] io::Error),
    /// The path is a directory, pipe or device.
    #[error("is not a regular file")]
    NotAFile,
    /// The file was modified while being read.
    #[error("changed while it was being read, and was not stored; upload it again")]
    Changed,
    /// The connection stopped accepting data. The sending task has the cause.
    #[error("the connection was closed during the upload")]
    Closed,
}

/// The metadata that must not change while a file is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Fingerprint {
    len: u64,
    modified: (i64, i64),
}

impl Fingerprint {
    fn of(metadata: &Metadata) -> Self {
        Self { len: metadata.len(), modified: (metadata.mtime(), metadata.mtime_nsec()) }
    }
}

/// A file ready to be sent.
pub enum Source {
    /// A small file, already in memory.
    InMemory { bytes: Bytes, hash: ContentHash },
    /// A large file, to be streamed by [`OpenFile::send`].
    Stream(OpenFile),
}

/// An open file of known length.
pub struct OpenFile {
    file: File,
    fingerprint: Fingerprint,
}

/// Reads a file from its start without using the descriptor's offset, which duplicates of it share.
struct Reader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.offset)?;
        self.offset += length as u64;
        Ok(length)
    }
}

/// Opens a regular file for reading. Blocks.
pub fn open_regular(path: &Path, follow: bool) -> Result<File, SourceError> {
    // O_NONBLOCK prevents hanging if the file was replaced by a pipe.
    let mut flags = OFlags::NONBLOCK;
    if !follow {
        flags |= OFlags::NOFOLLOW;
    }
    let file = OpenOptions::new().read(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(SourceError::NotAFile) }
}

/// Opens a regular file and records its length and time. Blocks.
pub fn open_file(path: &Path, follow: bool) -> Result<OpenFile, SourceError> {
    let file = open_regular(path, follow)?;
    Ok(OpenFile { fingerprint: Fingerprint::of(&file.metadata()?), file })
}

/// Opens a file, and reads it if it is small. Blocks.
pub fn open(path: &Path, follow: bool) -> Result<Source, SourceError> {
    let open_file = open_file(path, follow)?;
    if open_file.fingerprint.len > IN_MEMORY_BYTES_MAX {
        return Ok(Source::Stream(open_file));
    }
    let mut bytes = Vec::with_capacity(usize::try_from(open_file.fingerprint.len).unwrap_or(0) + 1);
    open_file.reader().take(open_file.fingerprint.len + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 != open_file.fingerprint.len || open_file.has_changed()? {
        return Err(SourceError::Changed);
    }
    let hash = content_hash(&bytes);
    Ok(Source::InMemory { bytes: bytes.into(), hash })
}

impl OpenFile {
    #[expect(clippy::len_without_is_empty, reason = "an empty file needs no other treatment")]
    pub fn len(&self) -> u64 {
        self.fingerprint.len
    }

    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { file: self.handle()?, fingerprint: self.fingerprint })
    }

    fn reader(&self) -> Reader<'_> {
        Reader { file: &self.file, offset: 0 }
    }

    /// Duplicates the file descriptor.
    pub fn handle(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Whether the length or modification time has changed since the file was opened.
    pub fn has_changed(&self) -> io::Result<bool> {
        Ok(Fingerprint::of(&self.file.metadata()?) != self.fingerprint)
    }

    /// Reads exactly `length` bytes at `offset`. Blocks.
    pub fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, SourceError> {
        if length == CHUNK_BYTES_MAX {
            let mut buffer = CHUNK_BUFFERS.filled();
            self.fill(&mut buffer, offset)?;
            return Ok(CHUNK_BUFFERS.lend(buffer, 0..length));
        }
        let mut buffer = vec![0; length];
        self.fill(&mut buffer, offset)?;
        Ok(buffer.into())
    }

    /// Hashes `length` bytes at `offset`, in pieces that stay in the processor's cache. Blocks.
    pub fn add_to_md5(&self, md5: &mut Md5, offset: u64, length: usize) -> Result<(), SourceError> {
        let mut buffer = vec![0; PIECE_BYTES];
        for start in (0..length).step_by(PIECE_BYTES) {
            buffer.truncate(length - start);
            self.fill(&mut buffer, offset + start as u64)?;
            md5.update(&buffer);
        }
        Ok(())
    }

    fn fill(&self, buffer: &mut [u8], offset: u64) -> Result<(), SourceError> {
        match self.file.read_exact_at(buffer, offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(SourceError::Changed),
            read => Ok(read?),
        }
    }

    /// Reads `ranges` end to end, and fails if the file has changed since it was opened. Blocks.
    pub fn read_unchanged(&self, ranges: &[Range<u64>]) -> Result<Bytes, SourceError> {
        let read = |range: &Range<u64>| self.read_at(range.start, (range.end - range.start) as usize);
        let bytes = match ranges {
            [range] => read(range)?,
            _ => ranges.iter().map(read).collect::<Result<Vec<_>, _>>()?.concat().into(),
        };
        if self.has_changed()? { Err(SourceError::Changed) } else { Ok(bytes) }
    }

    /// Estimates from samples whether compression would shrink the file. Blocks.
    pub fn is_compressible(&self) -> Result<bool, SourceError> {
        let interval = self.len() / SAMPLES;
        let starts = (0..SAMPLES).map(|index| index * interval + interval / 2);
        let ranges: Vec<_> = starts.map(|start| start..self.len().min(start + SAMPLE_BYTES)).collect();
        Ok(Encoder::default().is_promising(&self.read_unchanged(&ranges)?))
    }

    /// Streams the file and returns its content hash. Blocks; setting `stop` aborts it.
    ///
    /// The last piece is sent only if the file is unchanged. Otherwise the server receives fewer bytes than
    /// declared and stores nothing.
    pub fn send(
        self,
        pieces: &mpsc::Sender<io::Result<Piece>>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Result<ContentHash, SourceError> {
        let result = self.send_all(pieces, stop, progress);
        if result.is_err() {
            // The body must fail rather than end normally. If the receiver is gone, it has already failed.
            let _ = pieces.try_send(Err(io::Error::other("the local file could not be read completely")));
        }
        result
    }

    fn send_all(
        &self,
        pieces: &mpsc::Sender<io::Result<Piece>>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Result<ContentHash, SourceError> {
        let mut hasher = ContentHasher::new();
        let mut reader = self.reader();
        let mut remaining_bytes = self.fingerprint.len;
        while remaining_bytes > 0 {
            if stop.load(Ordering::Relaxed) {
                return Err(SourceError::Closed);
            }
            let piece = read_piece(&mut reader, remaining_bytes)?;
            if piece.is_empty() {
                return Err(SourceError::Changed);
            }
            remaining_bytes -= piece.len() as u64;
            hasher.push(&piece);
            if remaining_bytes == 0 && (!read_piece(&mut reader, 1)?.is_empty() || self.has_changed()?) {
                return Err(SourceError::Changed);
            }
            progress.advance(piece.len() as u64);
            pieces.blocking_send(Ok(Piece::Data(piece))).map_err(|_| SourceError::Closed)?;
        }
        // With a declared length, the connection may drop the receiver right after the last byte.
        let _ = pieces.blocking_send(Ok(Piece::End));
        Ok(hasher.finish())
    }
}

/// Reads up to `limit` bytes, capped at one piece. Returns an empty buffer at the end of the input.
pub fn read_piece(file: &mut impl Read, limit: u64) -> io::Result<Bytes> {
    let mut buffer = vec![0; usize::try_from(limit).unwrap_or(usize::MAX).min(PIECE_BYTES)];
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match file.read(rest) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    buffer.truncate(filled);
    Ok(buffer.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn streamed(dir: &Path, bytes: usize) -> (std::path::PathBuf, OpenFile) {
        let path = dir.join("large");
        std::fs::write(&path, vec![3; bytes]).unwrap();
        match open(&path, false).unwrap() {
            Source::Stream(open_file) => (path, open_file),
            Source::InMemory { .. } => panic!("expected a streamed source"),
        }
    }

    fn drain(
        open_file: OpenFile,
        after_first_piece: impl FnOnce() + Send,
    ) -> (Result<ContentHash, SourceError>, u64, bool) {
        let (tx, mut rx) = mpsc::channel(1);
        std::thread::scope(|scope| {
            let sender =
                scope.spawn(move || open_file.send(&tx, &AtomicBool::new(false), &Progress::hidden()));
            let (mut bytes, mut ended, mut after_first_piece) = (0, false, Some(after_first_piece));
            while let Some(piece) = rx.blocking_recv() {
                match piece {
                    Ok(Piece::Data(data)) => bytes += data.len() as u64,
                    Ok(Piece::End) => ended = true,
                    Err(_) => {}
                }
                if let Some(after_first_piece) = after_first_piece.take() {
                    after_first_piece();
                }
            }
            (sender.join().unwrap(), bytes, ended)
        })
    }

    #[test]
    fn small_files_are_buffered_and_large_ones_streamed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("small"), b"abc").unwrap();
        let Source::InMemory { bytes, hash } = open(&dir.path().join("small"), false).unwrap() else {
            panic!("expected an in-memory source")
        };
        assert_eq!((&bytes[..], hash), (&b"abc"[..], content_hash(b"abc")));
        let size = 3 * PIECE_BYTES + IN_MEMORY_BYTES_MAX as usize + 1;
        let (_, open_file) = streamed(dir.path(), size);
        let (hash, bytes, ended) = drain(open_file, || ());
        assert_eq!((hash.unwrap(), bytes, ended), (content_hash(&vec![3; size]), size as u64, true));
    }

    #[test]
    fn modified_file_is_never_sent_completely() {
        let dir = tempfile::tempdir().unwrap();
        let size = IN_MEMORY_BYTES_MAX as usize * 3;
        for change in ["grow", "shrink", "touch"] {
            let (path, open_file) = streamed(dir.path(), size);
            let (result, bytes, ended) = drain(open_file, || {
                let mut file = OpenOptions::new().append(true).open(&path).unwrap();
                match change {
                    "grow" => file.write_all(b"x").unwrap(),
                    "shrink" => file.set_len(size as u64 / 2).unwrap(),
                    _ => file.set_modified(std::time::UNIX_EPOCH).unwrap(),
                }
            });
            assert!(matches!(result, Err(SourceError::Changed)), "{change}: {result:?}");
            assert!(bytes < size as u64 && !ended, "{change}");
        }
    }

    #[test]
    fn only_regular_files_are_opened() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
        assert!(matches!(open(&dir.path().join("link"), false), Err(SourceError::Io(_))));
        assert!(open(&dir.path().join("link"), true).is_ok());
        assert!(matches!(open(dir.path(), false), Err(SourceError::NotAFile)));
    }
}
