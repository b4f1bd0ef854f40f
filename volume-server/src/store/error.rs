//! The store's errors, with one enum per operation.

use std::io;
use std::path::PathBuf;

use hay_common::disk::is_full;
use hay_common::ids::{ClusterId, Epoch, VolumeId};

use super::read::Span;

/// Why an append failed. The needle is not readable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    /// The volume has seen a higher epoch.
    #[error("the append carries epoch {given}, volume {volume} is at {current}: get a new write lease")]
    StaleEpoch {
        volume: VolumeId,
        /// The append's epoch.
        given: Epoch,
        /// The highest epoch that the volume has seen.
        current: Epoch,
    },
    /// A needle with this key and cookie already exists.
    #[error("volume {volume} already holds a needle of that key and cookie: draw another cookie")]
    Exists { volume: VolumeId },
    #[error("volume {0} is sealed")]
    Sealed(VolumeId),
    /// A fault has made this replica read-only.
    #[error("volume {volume} is read-only on this server: {reason}")]
    ReadOnly { volume: VolumeId, reason: String },
    /// The volume has reached its maximum size.
    #[error("volume {0} is full")]
    Full(VolumeId),
    /// The needle exceeds the maximum size.
    #[error("a needle of {bytes} bytes is over the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The codec number does not fit in a record header.
    #[error("codec {0} is over the limit of 255")]
    Codec(u32),
    /// Free disk space has fallen to the reserve.
    #[error("the disk of this volume server is full up to its reserve")]
    StorageFull,
    /// The volume's queue is full.
    #[error("too many appends wait for volume {0}")]
    Overloaded(VolumeId),
    /// The server is shutting down.
    #[error("this volume server is shutting down")]
    Closing,
    /// The volume is replicated, and no master has confirmed this replica since startup.
    #[error("volume {0} is not confirmed by a master yet; another volume takes the append")]
    Unconfirmed(VolumeId),
    /// The volume is being copied to this server.
    #[error("volume {0} is being filled on this server")]
    Filling(VolumeId),
    /// Another replica failed an append, so appends are stopped while the masters seal the volume.
    #[error("volume {volume} is read-only: {reason}")]
    ReplicaFailed {
        volume: VolumeId,
        /// Names the replica and its failure.
        reason: String,
    },
    /// Another replica rejected only this needle.
    #[error("a replica of volume {volume} refused the needle: {reason}")]
    ReplicaRefused { volume: VolumeId, reason: String },
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    #[error("volume {0} holds no such needle")]
    Absent(VolumeId),
    /// The needle is not in the index, but the volume has lost records with unknown names.
    #[error(
        "volume {0} holds no such needle that can be read; some of its records can't be: it may be one of them"
    )]
    Lost(VolumeId),
    /// The needle is missing or corrupt here, but this replica may be incomplete or stale. The caller must
    /// try another.
    #[error(
        "volume {0} has no such needle here that can be read, and this replica is not confirmed: ask another"
    )]
    Unconfirmed(VolumeId),
    /// The stored bytes fail verification.
    #[error("the needle at offset {offset} of volume {volume} is damaged: {reason}")]
    Corrupt {
        volume: VolumeId,
        /// The offset of the needle's record.
        offset: u64,
        reason: String,
    },
    /// The requested range extends beyond the needle.
    #[error("{} in a needle of {length}", span.wanted())]
    OutOfRange {
        span: Span,
        /// The needle's data length.
        length: u32,
    },
    /// The volume cannot be opened.
    #[error("volume {volume} can't be opened on this server: {reason}")]
    Broken { volume: VolumeId, reason: String },
    #[error("volume {volume} could not be read at offset {offset}")]
    Io {
        volume: VolumeId,
        offset: u64,
        #[source]
        source: io::Error,
    },
    /// The server is shutting down.
    #[error("this volume server is shutting down")]
    Closing,
}

/// Why a delete failed.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// The volume accepts no changes.
    #[error(transparent)]
    Refused(#[from] AppendError),
    /// The volume cannot be opened.
    #[error("volume {volume} can't be opened on this server: {reason}")]
    Broken { volume: VolumeId, reason: String },
    /// Some needles were not found, and the volume has lost records with unknown names.
    #[error(
        "{deleted} needles of volume {volume} are deleted, the others were not found; they may be among records that can't be read"
    )]
    Lost {
        volume: VolumeId,
        /// The number of needles that were deleted.
        deleted: usize,
    },
    /// Reading the records or writing the journal failed.
    #[error("needles of volume {volume} could not be deleted")]
    Io {
        volume: VolumeId,
        #[source]
        source: io::Error,
    },
}

/// Why opening a store, or opening, creating or sealing a volume, failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process holds the directory lock.
    #[error("{0} is in use by another process")]
    InUse(PathBuf),
    /// The directory belongs to another cluster.
    #[error(
        "{dir} belongs to cluster {found}, this server to {own}: give this server a directory of its own"
    )]
    ForeignCluster {
        dir: PathBuf,
        /// The directory's cluster.
        found: ClusterId,
        /// This server's cluster.
        own: ClusterId,
    },
    /// A required file is missing.
    #[error("{what} is missing in {dir}: {remedy}")]
    Missing {
        dir: PathBuf,
        what: String,
        /// What the operator should do.
        remedy: &'static str,
    },
    /// A file is corrupt or is not the expected file.
    #[error("{path}: {reason}")]
    Unusable { path: PathBuf, reason: String },
    /// The volume exists with another size class.
    #[error("volume {0} exists with another size class")]
    ClassDiffers(VolumeId),
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    /// The local volume cannot be the target of this fill.
    #[error("volume {volume} can't be filled on this server: {reason}")]
    NotFillable { volume: VolumeId, reason: String },
    /// A fill cannot be cancelled because the volume cannot be opened. The next startup may find it still
    /// marked as filling.
    #[error(
        "the fill of volume {volume} can't be given up, for the volume can't be opened on this server: {reason}"
    )]
    NotGivenUp { volume: VolumeId, reason: String },
    /// The disk lacks space for the rest of the volume.
    #[error(
        "there is no room for volume {volume}: {lacking} bytes are still to come, and the disk has {spare} above its \
         free-space reserve, some of which are left to writers"
    )]
    NoRoom {
        volume: VolumeId,
        /// Bytes still to be written.
        lacking: u64,
        /// Free bytes above the reserve.
        spare: u64,
    },
    /// The volume's appender did not reply.
    #[error("volume {0} is closed")]
    Closed(VolumeId),
    #[error("{path}")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl StoreError {
    /// Whether the cause is a lack of disk space.
    pub fn is_want_of_room(&self) -> bool {
        match self {
            Self::NoRoom { .. } => true,
            Self::Io { source, .. } => is_full(source),
            _ => false,
        }
    }

    /// Formats the error with its cause.
    pub fn in_words(&self) -> String {
        let cause = std::error::Error::source(self).map(|cause| format!(": {cause}")).unwrap_or_default();
        format!("{self}{cause}")
    }
}

/// Why a compaction failed.
#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    /// The volume does not exist, there is no space for a second file, or the disk failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The volume is writable or is being filled.
    #[error("volume {0} is not sealed on this server")]
    NotSealed(VolumeId),
    /// A rebuild of the volume is running, or an earlier rewrite left files that startup could not resolve.
    #[error("another copy of volume {0} is being written on this server")]
    InTheWay(VolumeId),
    /// The compaction was cancelled by a master command or by shutdown.
    #[error("it was given up for what the masters want of the volume")]
    GivenUp,
    /// The volume has more corruption than a compaction repairs.
    #[error("too much of volume {0} can't be read: repair it")]
    TooMuchDamage(VolumeId),
    /// An unreadable range of the old file may hold unknown needles.
    #[error(
        "places of volume {0} can't be read, and it is not known whose needles stood there: repair it; the old file stays for that"
    )]
    Lost(VolumeId),
    /// The new file failed verification, so the disk or the memory is faulty.
    #[error("what was written of volume {0} was read back otherwise")]
    ReadBack(VolumeId),
    /// The new file would lose a live needle or restore a deleted one.
    #[error(
        "the compacted file of volume {0} would not hold the same needles; the next start reads the old one anew"
    )]
    Differs(VolumeId),
    /// The deletion journal is corrupt, and the index cannot substitute for it.
    #[error(
        "not all deletions of volume {0} can be read: `hay volume repair` brings a whole copy; the old file stays"
    )]
    Tombstones(VolumeId),
    /// The disk failed during the switch to the new file.
    #[error("volume {volume} is read-only: {reason}")]
    Stranded { volume: VolumeId, reason: String },
}

impl CompactError {
    /// Formats the error with its cause.
    pub fn in_words(&self) -> String {
        match self {
            Self::Store(error) => error.in_words(),
            error => error.to_string(),
        }
    }
}

/// Attaches a path to an I/O error.
pub(crate) trait At<T> {
    fn at(self, path: &std::path::Path) -> Result<T, StoreError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, path: &std::path::Path) -> Result<T, StoreError> {
        self.map_err(|source| StoreError::Io { path: path.to_owned(), source })
    }
}
