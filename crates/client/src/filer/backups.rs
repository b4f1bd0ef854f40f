//! Backups of the metadata.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::BackupId;
use hay_common::model::Copy;

use super::{Caller, FilerClient};
use crate::grpc::backups as grpc;

/// A backup that is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// Which.
    pub id: BackupId,
    /// When it was begun, in ms since 1970.
    pub taken_ms: u64,
    /// In how many ms it is forgotten; `None`: only when it is released.
    pub left_ms: Option<u64>,
    /// The metadata came from this one.
    pub is_source: bool,
    /// Bytes of its rows and their SHA-256, while they can be read.
    pub rows: Option<(u64, [u8; 32])>,
    /// They are being written.
    pub is_coming: bool,
    /// Why they can't be read, for people; empty where nothing went wrong.
    pub problem: String,
    /// All of it stands in volumes.
    pub in_volumes: bool,
}

/// What is to be done about backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupsChange {
    /// A new one, of what is there now. What it refers to is kept for so long.
    Begin(BackupId, Duration),
    /// One is not kept any more.
    Release(BackupId),
    /// The part of that number stands in a volume.
    Stored(BackupId, u32, Copy),
}

impl FilerClient {
    /// Does what is asked for, once, and gives the backups that are kept. The audit log tells who `caller` is: whether he may has to be asked before.
    pub async fn backups(
        &self,
        caller: Caller,
        change: Option<BackupsChange>,
    ) -> Result<Vec<Backup>, Failure> {
        self.once_more((), |()| grpc::backups(&self.0.filer, caller, change)).await
    }

    /// The rows of a backup from byte `offset` on, as many as go into one answer. Whoever asks behind the last has all of them, and they
    /// are removed.
    pub async fn read_backup(&self, id: BackupId, offset: u64) -> Result<Bytes, Failure> {
        self.once_more((), |()| grpc::read_backup(&self.0.filer, id, offset)).await
    }
}
