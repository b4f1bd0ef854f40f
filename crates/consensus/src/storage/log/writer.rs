//! The writer thread, which performs all writes to the log.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_blocking::Actor;
use hay_common::disk::{SharedDisk, SyncWatch, is_full};
use hay_common::ids::ClusterId;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use metrics::{Counter, Histogram};
use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::end_mark::EndMark;
use super::hard_state::{HardState, HardStateFile};
use super::index::{Location, LogIndex};
use super::prepare::{Preparer, SegmentSpec};
use super::record::{HEADER_BYTES, Header, record_bytes};
use super::segment::{self, FIRST_RECORD, Segment};
use super::verify::Notices;
use crate::limits::LOG_SEGMENTS_SPARE;
use crate::machine::CommandTime;
use crate::storage::disk_space::DiskSpace;
use crate::storage::types::{LogId, Types, Vote};

/// Configuration of the log.
pub(crate) struct LogConfig {
    pub(crate) dir: PathBuf,
    pub(crate) cluster: ClusterId,
    pub(crate) name: String,
    pub(crate) segment_bytes: u64,
    pub(crate) durability: Durability,
    /// Source of the segment salts.
    pub(crate) random: SharedRandom,
    /// The last entry that an intact state or snapshot contains. Damage up to it loses nothing, and is purged.
    pub(crate) applied: Option<LogId>,
    pub(crate) command_time: CommandTime,
}

/// Totals since startup.
#[derive(Debug, Default)]
pub(crate) struct LogCounters {
    pub(crate) syncs: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// The state of the log after recovery.
pub(crate) struct RecoveredState {
    pub(crate) hard_state: HardStateFile,
    pub(crate) index: LogIndex,
    /// Segments from the oldest with entries to the active one. Never empty.
    pub(crate) live: Vec<Arc<Segment>>,
    pub(crate) prepared: Option<Arc<Segment>>,
    pub(crate) spares: Vec<PathBuf>,
    /// Offset of the next record in the active segment.
    pub(crate) end: u64,
    pub(crate) max_generation: u64,
    pub(crate) committed: Option<u64>,
    pub(crate) notices: Notices,
}

/// State shared by readers, openraft and the writer thread.
pub(crate) struct Shared {
    pub(crate) index: Mutex<LogIndex>,
    pub(crate) vote: Mutex<Option<Vote>>,
    /// The commit position. It is persisted in the next record and needs no sync of its own, because a stale
    /// value is safe.
    pub(crate) committed: Mutex<Option<LogId>>,
    /// Whether no other member has, or is about to receive, entries of this log. Only then does `async`
    /// durability skip the sync on append, because entries that others hold must not be lost here
    /// (docs/design/metadata.md). Set at the end of startup, and cleared by the first membership entry with
    /// other members.
    pub(crate) is_alone: AtomicBool,
    pub(crate) counters: LogCounters,
    pub(crate) notices: Notices,
    pub(crate) disk_space: Arc<DiskSpace>,
    /// Receives reports of corrupt records. Unset in offline use.
    pub(crate) health: std::sync::OnceLock<Arc<crate::storage::health::Health>>,
    /// Times the syncs. Unset in offline use.
    pub(crate) syncs: std::sync::OnceLock<Arc<SyncWatch>>,
}

/// An encoded payload to write, and its entry's id.
pub(crate) struct NewRecord {
    pub(crate) id: LogId,
    pub(crate) data: Vec<u8>,
}

pub(crate) enum Request {
    Append(Vec<NewRecord>, LogFlushed<Types>),
    Vote(Vote, oneshot::Sender<io::Result<()>>),
    Truncate(u64, oneshot::Sender<io::Result<()>>),
    Purge(LogId, oneshot::Sender<io::Result<()>>),
    /// Removes the remains of purged entries from the space that is kept for reuse. With `rotate`, also starts a
    /// new segment.
    Wipe {
        rotate: bool,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Syncs pending appends. Used when appends do not wait for a sync.
    Sync,
    /// Replaces a damaged hard state with the one in memory.
    RewriteState,
    /// Replaces the damaged header of the segment with this generation.
    RewriteHeader(u64),
    /// Syncs the log and marks its end.
    Stop,
}

/// Handle to the writer thread and the state shared with it.
#[derive(Clone)]
pub(crate) struct LogHandle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) disk: SharedDisk,
    requests: Actor<Request>,
}

impl LogHandle {
    pub(crate) fn start(
        config: LogConfig,
        recovered: RecoveredState,
        preparer: Preparer,
        disk: SharedDisk,
    ) -> io::Result<Self> {
        let committed =
            recovered.committed.and_then(|index| recovered.index.id(index)).or(recovered.index.purged);
        let shared = Arc::new(Shared {
            vote: Mutex::new(recovered.hard_state.get().vote),
            index: Mutex::new(recovered.index),
            committed: Mutex::new(committed),
            is_alone: AtomicBool::new(false),
            counters: LogCounters::default(),
            notices: recovered.notices,
            disk_space: Arc::default(),
            health: std::sync::OnceLock::new(),
            syncs: std::sync::OnceLock::new(),
        });
        let name = format!("{}-log", config.name);
        let group = || config.name.clone();
        let handles = MetricHandles {
            syncs: metrics::counter!("hay_raft_log_syncs_total", "group" => group()),
            sync_seconds: metrics::histogram!("hay_raft_log_sync_seconds", "group" => group()),
            bytes: metrics::counter!("hay_raft_log_bytes_total", "group" => group()),
        };
        let mut writer = Writer {
            handles,
            config,
            hard_state: recovered.hard_state,
            shared: shared.clone(),
            live: recovered.live.into(),
            prepared: recovered.prepared,
            requested: None,
            spares: recovered.spares,
            preparer,
            end: recovered.end,
            synced: recovered.end,
            max_generation: recovered.max_generation,
            first_error: None,
        };
        writer.trim_spares();
        writer.request_next();
        let requests = Actor::spawn(&disk, name, || Request::Stop, move |request| writer.handle(request))?;
        Ok(Self { shared, disk, requests })
    }

    pub(crate) fn send(&self, request: Request) -> io::Result<()> {
        self.requests.send(request).map_err(|_| stopped())
    }

    /// In a simulation, runs all queued requests before returning. For callers that would otherwise block the
    /// thread that has to run them.
    pub(crate) fn catch_up(&self) {
        self.requests.process_pending();
    }

    /// Stops the writer after its queued requests. Blocks.
    pub(crate) fn stop(&self) {
        self.shared.disk_space.close();
        if self.requests.stop(Request::Stop).is_err() {
            tracing::error!("log writer panicked");
        }
    }
}

pub(crate) fn stopped() -> io::Error {
    io::Error::other("the log writer has stopped")
}

/// Metric handles for [`LogCounters`], cached because a lookup by name costs more than the increment.
struct MetricHandles {
    syncs: Counter,
    sync_seconds: Histogram,
    bytes: Counter,
}

struct Writer {
    config: LogConfig,
    handles: MetricHandles,
    hard_state: HardStateFile,
    shared: Arc<Shared>,
    /// Segments in use. Appends go to the last one.
    live: VecDeque<Arc<Segment>>,
    prepared: Option<Arc<Segment>>,
    /// The segment that is being prepared.
    requested: Option<SegmentSpec>,
    spares: Vec<PathBuf>,
    preparer: Preparer,
    end: u64,
    /// Durable length of the active segment, in bytes.
    synced: u64,
    max_generation: u64,
    /// The first error. Nothing is written after it, and a failed sync is never retried.
    first_error: Option<String>,
}

impl Writer {
    fn handle(&mut self, request: Request) -> ControlFlow<()> {
        match request {
            Request::Append(records, flushed) => {
                flushed.log_io_completed(self.run_unless_failed(|writer| writer.append(&records)));
            }
            Request::Vote(vote, done) => {
                respond(done, self.run_unless_failed(|writer| writer.save_vote(vote)))
            }
            Request::Truncate(index, done) => {
                respond(done, self.run_unless_failed(|writer| writer.truncate(index)))
            }
            Request::Purge(upto, done) => respond(done, self.run_unless_failed(|writer| writer.purge(upto))),
            Request::Wipe { rotate, done } => respond(done, self.wipe(rotate)),
            Request::Sync => {
                // A failure is recorded and returned by the next append.
                let _ = self.run_unless_failed(Self::sync);
            }
            Request::RewriteState => {
                let _ = self.run_unless_failed(|writer| writer.update_hard_state(|_| ()));
            }
            Request::RewriteHeader(generation) => {
                let _ = self.run_unless_failed(|writer| {
                    let segment = writer.live.iter().find(|segment| segment.generation == generation);
                    let Some(segment) = segment.cloned() else { return Ok(()) };
                    let cluster = writer.config.cluster;
                    writer.sync()?;
                    writer.retry_in_place(|| segment.rewrite_header(cluster))
                });
            }
            Request::Stop => {
                if self.run_unless_failed(Self::sync).is_ok() {
                    self.mark_end();
                }
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Records where the synced log ends. If that fails, the next start treats the stop as a crash.
    fn mark_end(&self) {
        let end_index = self.shared.index.lock().last_written().map_or(0, |id| id.index + 1);
        if let Err(error) = (EndMark { end_index }).write(self.hard_state.disk(), &self.config.dir) {
            tracing::warn!(dir = %self.config.dir.display(), %error, "cannot mark the end of the log");
        }
    }

    fn run_unless_failed(&mut self, work: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        if let Some(reason) = &self.first_error {
            return Err(io::Error::other(format!("an earlier log write failed: {reason}")));
        }
        work(self).inspect_err(|error| {
            tracing::error!(dir = %self.config.dir.display(), %error, "log write failed, stopping this member");
            self.first_error = Some(error.to_string());
        })
    }

    fn active(&self) -> io::Result<&Arc<Segment>> {
        self.live.back().ok_or_else(|| io::Error::other("the log has no segment"))
    }

    /// Durably changes the hard state, retrying while the disk is full. Retries are safe because each writes
    /// a new file, and the old state remains until one is complete.
    fn update_hard_state(&mut self, change: impl Fn(&mut HardState)) -> io::Result<()> {
        let hard_state = &mut self.hard_state;
        self.shared.disk_space.retry(&self.config.dir, || hard_state.change(&change))
    }

    /// Syncs the log first. The vote is based on the log's contents, so it must not outlive them in a crash.
    fn save_vote(&mut self, vote: Vote) -> io::Result<()> {
        self.sync()?;
        self.update_hard_state(|state| state.vote = Some(vote))?;
        *self.shared.vote.lock() = Some(vote);
        Ok(())
    }

    fn append(&mut self, records: &[NewRecord]) -> io::Result<()> {
        let Some(first) = records.first().map(|r| r.id.index) else { return Ok(()) };
        let mut locations = Vec::with_capacity(records.len());
        let mut rest = records;
        while !rest.is_empty() {
            let (fitting, remaining) = rest.split_at(self.fitting_count(rest)?);
            self.write(fitting, &mut locations)?;
            if !remaining.is_empty() {
                self.rotate()?;
            }
            rest = remaining;
        }
        if self.config.durability == Durability::Sync || !self.shared.is_alone.load(Ordering::Relaxed) {
            self.sync()?;
        }
        self.shared.index.lock().written(first, locations);
        Ok(())
    }

    /// How many of `records` fit in the active segment. Returns 0 if it is full or has no salt. An empty
    /// segment accepts one record of any size.
    fn fitting_count(&self, records: &[NewRecord]) -> io::Result<usize> {
        let active = self.active()?;
        if active.salt.is_none() {
            return Ok(0);
        }
        let capacity = active.capacity;
        let mut end = self.end;
        let fitting = records.iter().take_while(|record| {
            end += record_bytes(record.data.len());
            end <= capacity
        });
        let count = fitting.count();
        Ok(if self.end == FIRST_RECORD { count.max(1) } else { count })
    }

    fn write(&mut self, records: &[NewRecord], locations: &mut Vec<Location>) -> io::Result<()> {
        const PADDING: [u8; 8] = [0; 8];
        if records.is_empty() {
            return Ok(());
        }
        let segment = self.active()?.clone();
        let committed = self.shared.committed.lock().map(|id| id.index);
        let headers: Vec<[u8; HEADER_BYTES]> = records
            .iter()
            .map(|record| {
                let header = Header {
                    mark: segment.record_tag(),
                    index: record.id.index,
                    term: record.id.leader_id.term,
                    leader: record.id.leader_id.node_id,
                    synced: self.synced,
                    committed,
                    length: record.data.len() as u32,
                    data_crc: crc32c::crc32c(&record.data),
                };
                header.encode()
            })
            .collect();
        let mut parts = Vec::with_capacity(records.len() * 3);
        let mut end = self.end;
        for (record, header) in records.iter().zip(&headers) {
            let bytes = record_bytes(record.data.len());
            let padding = usize::try_from(bytes).unwrap_or(0) - HEADER_BYTES - record.data.len();
            parts.extend([IoSlice::new(header), IoSlice::new(&record.data)]);
            parts.push(IoSlice::new(PADDING.get(..padding).unwrap_or_default()));
            locations.push(Location {
                segment: segment.clone(),
                offset: end,
                length: record.data.len() as u32,
            });
            end += bytes;
        }
        self.extend_segment(&segment, end)?;
        let offset = self.end;
        self.retry_in_place(|| segment.file.write_all_at(&parts, offset))?;
        self.shared.counters.bytes.fetch_add(end - self.end, Ordering::Relaxed);
        self.end = end;
        Ok(())
    }

    /// Makes a change that needs no space, except on a copy-on-write file system. If that is full, the log gives up
    /// its unused segments, and then waits for space. `change` must be repeatable. To a crash, an attempt that was
    /// cut short is like any other interrupted write. If `change` syncs, the log must be synced first, because a
    /// failed sync can drop the pending records, and the retry would hide that.
    fn retry_in_place(&mut self, mut change: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        match change() {
            Err(error) if is_full(&error) => {}
            result => return result,
        }
        self.release_unused_segments();
        let result = self.shared.disk_space.retry(&self.config.dir, change);
        self.request_next();
        result
    }

    /// Deletes the spares and the next segment, which holds no entry. Its replacement is sized by the free space.
    fn release_unused_segments(&mut self) {
        let mut unused = std::mem::take(&mut self.spares);
        unused.extend(self.prepared.take().map(|segment| segment.path.clone()));
        if let Some(spec) = self.requested.take() {
            unused.extend(self.preparer.take().map(|segment| segment.path).ok().or(spec.spare));
        }
        let (disk, dir) = (self.hard_state.disk(), &self.config.dir);
        let removed = unused.iter().try_for_each(|path| disk.remove_file(path));
        match removed.and_then(|()| disk.sync_dir(dir)) {
            Ok(()) => tracing::warn!(dir = %dir.display(), "disk full, released the unused log segments"),
            Err(error) => tracing::warn!(dir = %dir.display(), %error, "cannot release unused log segments"),
        }
    }

    /// Extends the segment for a record that exceeds its capacity. Zeros are written first, so that a full
    /// disk cannot leave a partial record.
    fn extend_segment(&self, segment: &Segment, end: u64) -> io::Result<()> {
        if end <= segment.capacity {
            return Ok(());
        }
        self.shared
            .disk_space
            .retry(&self.config.dir, || segment.file.preallocate_zeros(segment.capacity, end))
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.synced < self.end {
            let running = self.shared.syncs.get().map(|syncs| syncs.begin());
            self.active()?.file.sync_data()?;
            if let Some(running) = running {
                self.handles.sync_seconds.record(running.elapsed());
            }
            self.shared.counters.syncs.fetch_add(1, Ordering::Relaxed);
            self.handles.syncs.increment(1);
            self.handles.bytes.increment(self.end - self.synced);
            self.synced = self.end;
        }
        Ok(())
    }

    /// Switches to the next segment. The current one is synced first, so that a gap between segments always
    /// means corruption.
    fn rotate(&mut self) -> io::Result<()> {
        self.sync()?;
        let next = match self.prepared.take() {
            Some(segment) => segment,
            None => Arc::new(self.take_requested()?),
        };
        self.live.push_back(next);
        self.end = FIRST_RECORD;
        self.synced = FIRST_RECORD;
        self.request_next();
        Ok(())
    }

    /// Waits for the requested segment. A failure may be stale, for example from a briefly full disk, so it
    /// is retried once. A full disk is retried until there is space, which is safe because the pending
    /// records are not written yet. Meanwhile the group continues without this member, or rejects commands if
    /// this is the only one.
    fn take_requested(&mut self) -> io::Result<Segment> {
        let spec = self.requested.take().ok_or_else(|| io::Error::other("no log segment was requested"))?;
        let first = self.preparer.take().or_else(|error| {
            tracing::warn!(dir = %self.config.dir.display(), %error, "log segment preallocation failed, retrying");
            self.preparer.request(spec.clone());
            self.preparer.take()
        });
        let mut first = Some(first);
        self.shared.disk_space.retry(&self.config.dir, || {
            first.take().unwrap_or_else(|| {
                self.preparer.request(spec.clone());
                self.preparer.take()
            })
        })
    }

    fn request_next(&mut self) {
        if self.prepared.is_some() || self.requested.is_some() {
            return;
        }
        self.max_generation += 1;
        let current = self.live.back().map_or(0, |segment| segment.capacity);
        let bytes = current.saturating_mul(4).min(self.config.segment_bytes);
        let salt = self.config.random.u64();
        let spec = SegmentSpec { generation: self.max_generation, salt, bytes, spare: self.spares.pop() };
        self.preparer.request(spec.clone());
        self.requested = Some(spec);
    }

    /// Removes the entries at and after `index`. The intent is made durable first, so that the next start can
    /// finish the work after a crash.
    fn truncate(&mut self, index: u64) -> io::Result<()> {
        let Some(location) = self.shared.index.lock().location(index) else { return Ok(()) };
        self.sync()?;
        self.update_hard_state(|state| state.truncating_from = Some(index))?;
        // Readers must stop finding the entries before their records are zeroed, which would look like damage.
        self.shared.index.lock().truncate(index);
        let mut dirty_end = self.end;
        while let Some(last) = self.live.back()
            && last.generation > location.segment.generation
        {
            let last = last.clone();
            self.live.pop_back();
            self.recycle(&last)?;
            dirty_end = location.segment.file.len()?;
        }
        self.hard_state.disk().sync_dir(&self.config.dir)?;
        self.retry_in_place(|| location.segment.file.preallocate_zeros(location.offset, dirty_end))?;
        self.end = location.offset;
        self.synced = location.offset;
        self.update_hard_state(|state| state.truncating_from = None)?;
        self.trim_spares();
        Ok(())
    }

    /// Removes the entries up to and including `upto`, and recycles the segments that become empty.
    fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.update_hard_state(|state| state.purged = state.purged.max(Some(upto)))?;
        let (is_past_log_end, oldest) = {
            let mut index = self.shared.index.lock();
            let is_past_log_end = index.last().is_none_or(|last| last.index < upto.index);
            index.purge(upto);
            (is_past_log_end, if index.is_empty() { None } else { index.oldest_generation() })
        };
        if is_past_log_end && self.end > FIRST_RECORD {
            self.rotate()?;
        }
        let oldest_needed = oldest.or(self.live.back().map(|segment| segment.generation)).unwrap_or(u64::MAX);
        let mut has_recycled = false;
        while self.live.len() > 1
            && let Some(first) =
                self.live.front().filter(|segment| segment.generation < oldest_needed).cloned()
        {
            self.live.pop_front();
            self.recycle(&first)?;
            has_recycled = true;
        }
        if has_recycled {
            self.hard_state.disk().sync_dir(&self.config.dir)?;
        }
        self.trim_spares();
        Ok(())
    }

    fn wipe(&mut self, rotate: bool) -> io::Result<()> {
        // A failure to get the next segment, as on a full disk, must neither stop nor block the log.
        if let Some(spec) = self.requested.take() {
            match self.preparer.take() {
                Ok(segment) => self.prepared = Some(Arc::new(segment)),
                Err(error) => {
                    // A repeated call must find the spare, which still holds old entries.
                    self.spares.extend(spec.spare);
                    self.request_next();
                    return Err(error);
                }
            }
        }
        self.run_unless_failed(|writer| {
            for spare in std::mem::take(&mut writer.spares) {
                writer.hard_state.disk().remove_file(&spare)?;
            }
            writer.hard_state.disk().sync_dir(&writer.config.dir)?;
            writer.sync()
        })?;
        match self.zero_unused_space() {
            // Only a copy-on-write file system needs space for this. All records are synced, so none is affected.
            Err(error) if is_full(&error) => return Err(error),
            zeroed => self.run_unless_failed(|_| zeroed)?,
        }
        if rotate && self.end > FIRST_RECORD { self.run_unless_failed(Self::rotate) } else { Ok(()) }
    }

    /// Zeroes the next segment and the end of the active one. Both may be reused segments.
    fn zero_unused_space(&self) -> io::Result<()> {
        let prepared = self.prepared.iter().map(|segment| (segment, FIRST_RECORD));
        for (segment, from) in prepared.chain([(self.active()?, self.end)]) {
            segment.file.preallocate_zeros(from, segment.capacity.max(from))?;
        }
        Ok(())
    }

    fn recycle(&mut self, segment: &Segment) -> io::Result<()> {
        let spare = self.config.dir.join(segment::spare_name(segment.generation));
        let disk = self.hard_state.disk();
        self.shared.disk_space.retry(&self.config.dir, || disk.rename(&segment.path, &spare))?;
        self.spares.push(spare);
        Ok(())
    }

    /// Deletes surplus spares. Keeps the highest generations, so that a generation is never reused.
    fn trim_spares(&mut self) {
        self.spares.sort();
        while self.spares.len() > LOG_SEGMENTS_SPARE {
            self.preparer.remove(self.spares.remove(0));
        }
    }
}

fn respond(done: oneshot::Sender<io::Result<()>>, result: io::Result<()>) {
    // The receiver is gone if openraft has stopped.
    let _ = done.send(result);
}
