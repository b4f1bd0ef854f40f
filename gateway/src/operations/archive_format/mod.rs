//! Streaming tar and zip writers. They produce the framing around file data and do no I/O.

mod names;
mod tar;
mod zip;

use bytes::Bytes;
use hay_api::ArchiveFormat;

pub(crate) use names::entry_name;
use zip::Zip;

/// Upper bound on the bytes kept in memory for an entry until the archive ends.
pub(crate) fn index_bytes(format: ArchiveFormat, name: &str) -> usize {
    match format {
        ArchiveFormat::Tar => 0,
        ArchiveFormat::Zip => zip::INDEX_ENTRY_BYTES_MAX + name.len(),
    }
}

/// An archive entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ArchiveEntry<'a> {
    /// Path within the archive, from [`entry_name`]. A directory's path ends in a slash.
    pub(crate) name: &'a str,
    /// File size in bytes.
    pub(crate) size: u64,
    pub(crate) modified_ms: u64,
}

impl ArchiveEntry<'_> {
    fn is_directory(&self) -> bool {
        self.name.ends_with('/')
    }

    fn modified_s(&self) -> u64 {
        self.modified_ms / 1_000
    }
}

/// An archive being written. For each entry, send the output of `entry_header`, of `data` for each buffer of
/// its contents, and of `entry_footer`.
pub(crate) enum Archive {
    /// Holds the size of the current file.
    Tar(u64),
    Zip(Zip),
}

impl Archive {
    pub(crate) fn new(format: ArchiveFormat) -> Self {
        match format {
            ArchiveFormat::Tar => Self::Tar(0),
            ArchiveFormat::Zip => Self::Zip(Zip::default()),
        }
    }

    /// Returns the header of a file or directory.
    pub(crate) fn entry_header(&mut self, entry: ArchiveEntry<'_>) -> Vec<u8> {
        match self {
            Self::Tar(size) => {
                *size = entry.size;
                tar::entry_header(entry)
            }
            Self::Zip(zip) => zip.entry_header(entry),
        }
    }

    /// Returns the next bytes of the current file with their framing. The bytes are not copied.
    pub(crate) fn data(&mut self, bytes: Bytes) -> Vec<Bytes> {
        match self {
            Self::Tar(_) => vec![bytes],
            Self::Zip(zip) => zip.data(bytes),
        }
    }

    /// Returns the bytes that follow the current file's data.
    pub(crate) fn entry_footer(&mut self) -> Bytes {
        match self {
            Self::Tar(size) => tar::padding(*size),
            Self::Zip(zip) => zip.entry_footer().into(),
        }
    }

    /// Returns the bytes that follow the last entry.
    pub(crate) fn end(self) -> Bytes {
        match self {
            Self::Tar(_) => tar::end(),
            Self::Zip(zip) => zip.end().into(),
        }
    }
}

#[cfg(test)]
mod tests;
