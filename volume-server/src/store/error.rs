//! The store's errors, with one enum per operation.

use std::io;
use std::path::PathBuf;

use hay_common::disk::is_full;
use hay_common::ids::{ClusterId, Epoch, VolumeId};

use super::span::Span;

/// Why an append failed. The needle is not readable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    /// The volume has seen a higher epoch.
    #[error("the append has epoch {given}, but volume {volume} is at epoch {current}; get a new write lease")]
    StaleEpoch {
        volume: VolumeId,
        /// The append's epoch.
        given: Epoch,
        /// The highest epoch that the volume has seen.
        current: Epoch,
    },
    /// A needle with this key and cookie already exists.
    #[error("volume {volume} already has a needle with this key and cookie; retry with another cookie")]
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
    #[error("a needle of {bytes} bytes exceeds the limit of {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The codec number does not fit in a record header.
    #[error("codec {0} exceeds the limit of 255")]
    Codec(u32),
    /// Free disk space has fallen to the reserve.
    #[error("the volume server's disk is full: only its free-space reserve is left")]
    StorageFull,
    /// The volume's queue is full.
    #[error("too many appends are queued for volume {0}; retry later")]
    Overloaded(VolumeId),
    /// The server is shutting down.
    #[error("this volume server is shutting down")]
    Closing,
    /// The volume is replicated, and no master has confirmed this replica since startup.
    #[error("volume {0} is not confirmed by a master yet; retry on another volume")]
    Unconfirmed(VolumeId),
    /// The volume is being copied to this server.
    #[error("volume {0} is being copied to this server")]
    Filling(VolumeId),
    /// Another replica failed an append, so appends are stopped while the masters seal the volume.
    #[error("volume {volume} is read-only: {reason}")]
    ReplicaFailed {
        volume: VolumeId,
        /// Names the replica and its failure.
        reason: String,
    },
    /// Another replica rejected only this needle.
    #[error("a replica of volume {volume} rejected the needle: {reason}")]
    ReplicaRefused { volume: VolumeId, reason: String },
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    #[error("needle not found in volume {0}")]
    Absent(VolumeId),
    /// The needle is not in the index, but the volume has lost records with unknown names.
    #[error("needle not found in volume {0}, but it may be among the volume's unreadable records")]
    Lost(VolumeId),
    /// The needle is missing or corrupt here, but this replica may be incomplete or stale. The caller must
    /// try another.
    #[error(
        "the needle is missing or unreadable in this unconfirmed replica of volume {0}; try another replica"
    )]
    Unconfirmed(VolumeId),
    /// The stored bytes fail verification.
    #[error("the needle at offset {offset} of volume {volume} is corrupt: {reason}")]
    Corrupt {
        volume: VolumeId,
        /// The offset of the needle's record.
        offset: u64,
        reason: String,
    },
    /// The requested range extends beyond the needle.
    #[error("{span} is outside a needle of {length} bytes")]
    OutOfRange {
        span: Span,
        /// The needle's data length.
        length: u32,
    },
    /// The volume cannot be opened.
    #[error("volume {volume} cannot be opened on this server: {reason}")]
    Broken { volume: VolumeId, reason: String },
    #[error("cannot read volume {volume} at offset {offset}")]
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
    #[error("volume {volume} cannot be opened on this server: {reason}")]
    Broken { volume: VolumeId, reason: String },
    /// Some needles were not found, and the volume has lost records with unknown names.
    #[error(
        "deleted {deleted} needles of volume {volume}; the others were not found, and may be among its unreadable records"
    )]
    Lost {
        volume: VolumeId,
        /// The number of needles that were deleted.
        deleted: usize,
    },
    /// Reading the records or writing the journal failed.
    #[error("cannot delete needles of volume {volume}")]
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
        "{dir} belongs to cluster {found}, but this server belongs to {expected}; use another directory, or that cluster's key"
    )]
    ForeignCluster {
        dir: PathBuf,
        /// The directory's cluster.
        found: ClusterId,
        /// This server's cluster.
        expected: ClusterId,
    },
    /// A required file is missing.
    #[error("{file} is missing in {dir}; {remedy}")]
    Missing {
        dir: PathBuf,
        file: String,
        /// What the operator should do.
        remedy: &'static str,
    },
    /// A file is corrupt or is not the expected file.
    #[error("{path}: {reason}")]
    Unusable { path: PathBuf, reason: String },
    /// The volume exists with another size class.
    #[error("volume {0} exists with another size class")]
    ClassMismatch(VolumeId),
    #[error("volume {0} is not on this server")]
    NoVolume(VolumeId),
    /// The local volume cannot be the target of this fill (a copy from other replicas).
    #[error("cannot copy volume {volume} to this server: {reason}")]
    NotFillable { volume: VolumeId, reason: String },
    /// A fill cannot be cancelled because the volume cannot be opened. The next startup may find it still
    /// marked as filling.
    #[error(
        "cannot cancel the copy of volume {volume}, because the volume cannot be opened on this server: {reason}"
    )]
    NotCancelled { volume: VolumeId, reason: String },
    /// The disk lacks space for the rest of the volume.
    #[error(
        "not enough free space for volume {volume}: it needs {needed} more bytes, and the disk has {free_above_reserve} above its free-space reserve, part of which is kept for writers"
    )]
    InsufficientSpace {
        volume: VolumeId,
        /// Bytes still to be written.
        needed: u64,
        /// Free bytes above the reserve.
        free_above_reserve: u64,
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
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::InsufficientSpace { .. } => true,
            Self::Io { source, .. } => is_full(source),
            _ => false,
        }
    }

    /// Formats the error with its cause.
    pub fn full_message(&self) -> String {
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
    #[error("another rewrite of volume {0} is in progress on this server")]
    RewriteInProgress(VolumeId),
    /// The compaction was cancelled by a master command or by shutdown.
    #[error("the compaction was cancelled by a master command or by shutdown")]
    Cancelled,
    /// The volume has more corruption than a compaction repairs.
    #[error("volume {0} has too much corruption to be compacted; run `hay volume repair {0}`")]
    TooMuchDamage(VolumeId),
    /// An unreadable range of the old file may hold unknown needles.
    #[error(
        "volume {0} has unreadable ranges that may hold unknown needles, so the old file is kept; run `hay volume repair {0}`"
    )]
    Lost(VolumeId),
    /// The new file failed verification, so the disk or the memory is faulty.
    #[error("the compacted file of volume {0} failed verification; check the disk and the memory")]
    VerificationFailed(VolumeId),
    /// The new file would lose a live needle or restore a deleted one.
    #[error(
        "the compacted file of volume {0} does not hold the same needles as the old file, which is kept; restart the server to reload it"
    )]
    IndexMismatch(VolumeId),
    /// The deletion journal is corrupt, and the index cannot substitute for it.
    #[error(
        "the deletion journal of volume {0} is corrupt, so the old file is kept; run `hay volume repair {0}`"
    )]
    Tombstones(VolumeId),
    /// The disk failed during the switch to the new file.
    #[error("volume {volume} is read-only: {reason}")]
    SwitchFailed { volume: VolumeId, reason: String },
}

impl CompactError {
    /// Formats the error with its cause.
    pub fn full_message(&self) -> String {
        match self {
            Self::Store(error) => error.full_message(),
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
