//! Adapts the log to openraft's storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hay_common::disk::read_exact_at;
use openraft::storage::{LogFlushed, LogState, RaftLogStorage};
use openraft::{AnyError, EntryPayload, OptionalSend, RaftLogReader, StorageIOError};
use tokio::sync::{oneshot, watch};

use super::index::{Located, Location};
use super::payload;
use super::record::{HEADER_BYTES, Header, ParsedHeader};
use super::writer::{LogHandle, NewRecord, Request, stopped};
use crate::limits::{LOG_RECORD_BYTES_MAX, REPLICATION_MESSAGE_BYTES_MAX};
use crate::storage::health::Part;
use crate::storage::types::{ApplyProgress, Entry, LogId, StorageError, Types, Vote};

/// openraft's log storage and log reader.
#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) log: LogHandle,
    /// The apply progress that purges wait for. `None` for a log without a state machine, as in openraft's
    /// test suite, which purges without waiting.
    pub(crate) progress: Option<watch::Receiver<ApplyProgress>>,
}

impl LogStore {
    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        let located = self.log.shared.index.lock().read(from, to, bytes_max);
        if located.iter().all(|l| matches!(l, Located::InMemory(_))) {
            let in_memory = |l| match l {
                Located::InMemory(entry) => Some(entry),
                Located::OnDisk(..) => None,
            };
            return Ok(located.into_iter().filter_map(in_memory).collect());
        }
        let log = self.log.clone();
        let read = hay_blocking::blocking(self.log.disk.as_ref(), move || read_blocking(&log, located)).await;
        match read.map_err(|e| StorageIOError::read_logs(AnyError::new(&e)))? {
            Ok(entries) => Ok(entries),
            Err((id, error)) => Err(StorageIOError::read_log_entry(id, AnyError::new(&error)).into()),
        }
    }
}

fn read_blocking(log: &LogHandle, located: Vec<Located>) -> Result<Vec<Entry>, (LogId, io::Error)> {
    let mut entries = Vec::with_capacity(located.len());
    for located in located {
        match located {
            Located::InMemory(entry) => entries.push(entry),
            Located::OnDisk(id, location) => match read_entry(id, &location) {
                Ok(entry) => entries.push(entry),
                // The entry was purged or truncated concurrently and its segment reused. A missing entry is
                // not an error.
                Err(_) if !log.shared.index.lock().contains_entry(id) => break,
                Err(error) => {
                    if let (io::ErrorKind::InvalidData, Some(health)) =
                        (error.kind(), log.shared.health.get())
                    {
                        health.report(Part::Log, error.to_string());
                    }
                    return Err((id, error));
                }
            },
        }
    }
    Ok(entries)
}

pub(super) fn read_entry(id: LogId, location: &Location) -> io::Result<Entry> {
    let mut bytes = vec![0; HEADER_BYTES + location.length as usize];
    read_exact_at(location.segment.file.as_ref(), &mut bytes, location.offset)?;
    decode_entry(id, location, &bytes.into())
}

/// Verifies and decodes the record that was read from `location`.
pub(super) fn decode_entry(id: LogId, location: &Location, bytes: &Bytes) -> io::Result<Entry> {
    let corrupt = |what: &str| {
        let (path, offset) = (location.segment.path.display(), location.offset);
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{path} at byte {offset}, entry {}: {what}", id.index),
        )
    };
    let ParsedHeader::Header(header) = Header::find(bytes, location.segment.record_tag()) else {
        return Err(corrupt("invalid record header"));
    };
    let leader = id.leader_id;
    if (header.index, header.term, header.leader) != (id.index, leader.term, leader.node_id) {
        return Err(corrupt("the record belongs to another entry"));
    }
    let data = bytes.slice(HEADER_BYTES..);
    if !header.matches_data(&data) {
        return Err(corrupt("record checksum mismatch"));
    }
    let payload = payload::decode(data).map_err(|e| corrupt(&e.to_string()))?;
    Ok(Entry { log_id: id, payload })
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, StorageError> {
        self.read(start, end, REPLICATION_MESSAGE_BYTES_MAX).await
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError> {
        let index = self.log.shared.index.lock();
        Ok(LogState { last_purged_log_id: index.purged, last_log_id: index.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let failed = |e: io::Error| StorageError::from(StorageIOError::write_vote(AnyError::new(&e)));
        let (done, response) = oneshot::channel();
        self.log.send(Request::Vote(*vote, done)).map_err(failed)?;
        response.await.map_err(|_| failed(stopped()))?.map_err(failed)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(*self.log.shared.vote.lock())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        *self.log.shared.committed.lock() = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(*self.log.shared.committed.lock())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut records = Vec::new();
        let mut entries_to_index = Vec::new();
        for entry in entries {
            let id = entry.log_id;
            let failed = |e: AnyError| StorageError::from(StorageIOError::write_log_entry(id, e));
            let data = payload::encode(&entry.payload).map_err(|e| failed(AnyError::new(&e)))?;
            if data.len() > LOG_RECORD_BYTES_MAX {
                return Err(failed(AnyError::error(format!(
                    "the entry is too large ({} bytes)",
                    data.len()
                ))));
            }
            match &entry.payload {
                EntryPayload::Normal(batch) => batch.1.mark_appended(),
                // Clear the flag before the write, so that this entry and all earlier ones are synced.
                EntryPayload::Membership(members) if members.nodes().count() > 1 => {
                    self.log.shared.is_alone.store(false, Ordering::Relaxed);
                }
                EntryPayload::Membership(_) | EntryPayload::Blank => {}
            }
            entries_to_index.push((entry, data.len()));
            records.push(NewRecord { id, data });
        }
        let mut index = self.log.shared.index.lock();
        entries_to_index.into_iter().for_each(|(entry, bytes)| index.push(entry, bytes));
        drop(index);
        let sent = self.log.send(Request::Append(records, callback));
        sent.map_err(|e| StorageIOError::write_logs(AnyError::new(&e)).into())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.change(|done| Request::Truncate(log_id.index, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        self.wait_until_applied(log_id).await?;
        self.change(|done| Request::Purge(log_id, done)).await
    }
}

impl LogStore {
    /// Waits until the state machine has applied the entries up to `upto`. openraft requests the install of a
    /// received snapshot and the purge below it at the same time. A crash after the purge but before the
    /// snapshot's rename would lose both, and the member could never start again.
    async fn wait_until_applied(&mut self, upto: LogId) -> Result<(), StorageError> {
        let Some(progress) = &mut self.progress else { return Ok(()) };
        let applied = progress.wait_for(|progress| match progress {
            ApplyProgress::At(last) => *last >= Some(upto),
            ApplyProgress::Failed => true,
        });
        match applied.await.as_deref() {
            Ok(ApplyProgress::At(_)) => Ok(()),
            Ok(ApplyProgress::Failed) | Err(_) => {
                let what =
                    format!("cannot purge the log up to {upto}: the state machine stopped before that entry");
                Err(StorageIOError::write_logs(AnyError::error(what)).into())
            }
        }
    }

    async fn change(
        &self,
        request: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Request,
    ) -> Result<(), StorageError> {
        let failed = |e: io::Error| StorageError::from(StorageIOError::write_logs(AnyError::new(&e)));
        let (done, response) = oneshot::channel();
        self.log.send(request(done)).map_err(failed)?;
        response.await.map_err(|_| failed(stopped()))?.map_err(failed)
    }
}
