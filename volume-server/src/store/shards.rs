//! The shard files of a directory. A shard is written under a temporary name, and never changes once it has its
//! own. Only a master's command deletes a finished shard.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use crc32c::crc32c_append;
use hay_common::disk::{DiskFile, OpenMode, is_full};
use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::{ShardId, ShardReport};
use hay_needle::erasure::{SHARD_BLOCK_BYTES, SHARD_HEADER_BYTES, ShardHeader, encode_blocks};
use metrics::{Counter, counter};
use parking_lot::{Mutex, RwLock};

use super::error::{At, StoreError};
use super::layout::{publish_text, text_file};
use super::rules::{Rule, is_disabled};
use super::shard_file::{ShardFile, file_name, parse_name};
use super::shared::Shared;
use crate::limits::SHARD_SYNC_BYTES;

const SCRUBS_FILE: &str = "shard-scrubs";

/// The time of each shard's last successful scrub in Unix milliseconds, by stripe and number. It is 0 for a corrupt
/// shard, so that a restart finds the corruption again at once.
pub(crate) type ScrubTimes = BTreeMap<(u64, u8), u64>;

struct Entry {
    report: ShardReport,
    file: Option<Arc<ShardFile>>,
}

impl Entry {
    fn unfinished(id: ShardId, generation: u64) -> Self {
        let report = ShardReport {
            id,
            generation,
            size_bytes: 0,
            summary: None,
            is_corrupt: false,
            failed_rebuild: None,
        };
        Self { report, file: None }
    }

    fn finished(id: ShardId, opened: io::Result<ShardFile>) -> Self {
        let mut entry = Self::unfinished(id, 0);
        match opened {
            Ok(file) => {
                let report = &mut entry.report;
                (report.generation, report.summary) = (file.header.generation, Some(file.header.summary));
                (report.size_bytes, report.is_corrupt) = (file.size_bytes(), file.is_truncated());
                entry.file = Some(Arc::new(file));
            }
            Err(error) => {
                tracing::error!(volume = %id.volume, shard = id.number, %error, "cannot open shard");
                entry.report.is_corrupt = true;
            }
        }
        entry
    }
}

/// An unfinished shard.
struct Writer {
    file: Arc<dyn DiskFile>,
    generation: u64,
    length: u64,
    crc: u32,
    file_bytes: u64,
    /// The bytes after `file_bytes`, which have not been written yet. At first, zeros in place of the header.
    tail: Vec<u8>,
}

impl Writer {
    /// Appends with direct I/O where possible. A partial disk block is held back, because it would go through the
    /// page cache, be allocated later than its neighbours, and fragment the file.
    fn append(&mut self, shared: &Shared, stored: &[u8]) -> io::Result<()> {
        let excess = (self.tail.len() + stored.len()) % SHARD_BLOCK_BYTES;
        let (body, tail) = stored.split_at(stored.len().saturating_sub(excess));
        let parts = [IoSlice::new(&self.tail), IoSlice::new(body)];
        let bytes = self.tail.len() + body.len();
        shared.with_direct_buffers(bytes, |buffers| self.file.append_at(&parts, self.file_bytes, buffers))?;
        self.file_bytes += bytes as u64;
        self.tail = tail.to_vec();
        Ok(())
    }
}

pub(crate) struct Shards {
    shared: Arc<Shared>,
    /// Held during every change of a file. Lock this before `entries`.
    writers: Mutex<BTreeMap<ShardId, Writer>>,
    entries: RwLock<BTreeMap<ShardId, Entry>>,
    reads: Counter,
}

fn refusal(reason: &str) -> io::Error {
    io::Error::other(reason.to_owned())
}

impl Shards {
    /// Opens the finished shards, and deletes the unfinished ones. Blocks.
    pub(super) fn open(shared: Arc<Shared>) -> Result<Arc<Self>, StoreError> {
        let (disk, dir, mut entries) = (shared.disk.as_ref(), &shared.config.dir, BTreeMap::new());
        for name in disk.read_dir(dir).at(dir)? {
            let (path, name) = (dir.join(&name), name.to_string_lossy());
            if let Some(id) = parse_name(&name) {
                let file = disk.open(&path, OpenMode::Read).and_then(|file| ShardFile::open(file, id));
                entries.insert(id, Entry::finished(id, file));
            } else if name.strip_suffix(".new").and_then(parse_name).is_some()
                && let Err(error) = disk.remove_file(&path)
            {
                tracing::warn!(%error, file = %path.display(), "cannot delete a temporary file");
            }
        }
        let reads = counter!("hay_volume_shard_reads_total");
        Ok(Arc::new(Self { shared, writers: Mutex::default(), entries: RwLock::new(entries), reads }))
    }

    fn path(&self, id: ShardId) -> PathBuf {
        self.shared.config.dir.join(file_name(id))
    }

    fn temporary_path(&self, id: ShardId) -> PathBuf {
        self.path(id).with_added_extension("new")
    }

    pub fn reports(&self) -> BTreeMap<ShardId, ShardReport> {
        self.entries.read().iter().map(|(id, entry)| (*id, entry.report.clone())).collect()
    }

    /// Returns a finished shard.
    pub fn file(&self, id: ShardId) -> Result<Arc<ShardFile>, Failure> {
        let file = self.entries.read().get(&id).and_then(|entry| entry.file.clone());
        file.ok_or_else(|| Failure::new(ErrorCode::NotFound, format!("{id} is missing or cannot be opened")))
    }

    /// Runs a change of a shard on a blocking thread.
    pub async fn change(
        self: &Arc<Self>,
        id: ShardId,
        work: impl FnOnce(&Self) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Failure> {
        self.blocking(work).await.map_err(|error| {
            if is_full(&error) && error.raw_os_error().is_some() {
                self.shared.space.mark_exhausted();
            }
            Failure::new(ErrorCode::Unavailable, format!("cannot write {id}: {error}"))
        })
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let this = self.clone();
        hay_blocking::blocking(self.shared.disk.as_ref(), move || work(&this)).await?
    }

    /// Reads and verifies a range with one read of the disk. A failure marks the shard as corrupt.
    pub async fn read(
        self: &Arc<Self>,
        id: ShardId,
        range: Range<u64>,
        uncached: bool,
    ) -> Result<Bytes, Failure> {
        let shard = self.file(id)?;
        self.reads.increment(1);
        if !uncached && let Some(data) = shard.read_cached(&range) {
            return Ok(data.into());
        }
        let (permit, file) = (self.shared.reads.clone().acquire_owned().await, shard.clone());
        let read = self.blocking(move |this| {
            let _permit = permit;
            Ok(match uncached {
                true => file.read_through(this.shared.disk.open_uncached(&this.path(id))?.as_ref(), &range),
                false => file.read(&range),
            })
        });
        match read.await {
            Ok(Ok(data)) => Ok(data.into()),
            // A failure to open the file again, such as a lack of descriptors, says nothing about its data.
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Failure::new(ErrorCode::Unavailable, format!("cannot read {id}: {error}")))
            }
            Ok(Err(error)) | Err(error) => {
                if self.blocking(move |this| Ok(this.record_corruption(&shard))).await.unwrap_or_default() {
                    counter!("hay_volume_shards_corrupt_total").increment(1);
                    tracing::error!(volume = %id.volume, shard = id.number, %error, "corrupt shard");
                }
                Err(Failure::new(ErrorCode::Corrupt, format!("{id} is corrupt: {error}")))
            }
        }
    }

    /// Saves the mark before setting it, because the masters cancel the rebuild of a shard that looks intact after a
    /// restart. Returns whether the mark is new. Blocks.
    fn record_corruption(&self, shard: &Arc<ShardFile>) -> bool {
        let id = shard.header.id;
        if self.entries.read().get(&id).is_none_or(|entry| entry.report.is_corrupt) {
            return false;
        }
        let (_writers, mut times) = (self.writers.lock(), self.load_scrubs());
        if times.insert((id.stripe.0, id.number), 0) != Some(0)
            && let Err(error) = self.write_scrubs(&times)
        {
            tracing::warn!(error = error.full_message(), "cannot record a corrupt shard");
        }
        self.set_corrupt(shard, true)
    }

    /// A damaged file counts as empty. Blocks.
    pub fn load_scrubs(&self) -> ScrubTimes {
        let text = text_file(self.shared.disk.as_ref(), &self.shared.config.dir.join(SCRUBS_FILE));
        let parse = |line: &str| {
            let mut fields = line.split(' ');
            Some(((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?), fields.next()?.parse().ok()?))
        };
        text.ok().flatten().unwrap_or_default().lines().filter_map(parse).collect()
    }

    /// Saves the times, and the corruption that reads have found meanwhile. Blocks.
    pub fn save_scrubs(&self, mut times: ScrubTimes) -> Result<(), StoreError> {
        let _writers = self.writers.lock();
        let corrupt = self.reports().into_values().filter(|shard| shard.is_corrupt);
        times.extend(corrupt.map(|shard| ((shard.id.stripe.0, shard.id.number), 0)));
        self.write_scrubs(&times)
    }

    fn write_scrubs(&self, times: &ScrubTimes) -> Result<(), StoreError> {
        let lines = times.iter().map(|((stripe, number), ms)| format!("{stripe} {number} {ms}\n"));
        publish_text(
            self.shared.disk.as_ref(),
            &self.shared.config.dir.join(SCRUBS_FILE),
            &lines.collect::<String>(),
        )
    }

    /// Sets the mark unless the file has been replaced, and returns whether the mark changed.
    pub fn set_corrupt(&self, shard: &Arc<ShardFile>, is_corrupt: bool) -> bool {
        self.entries.write().get_mut(&shard.header.id).is_some_and(|entry| {
            entry.file.as_ref().is_some_and(|file| Arc::ptr_eq(file, shard))
                && std::mem::replace(&mut entry.report.is_corrupt, is_corrupt) != is_corrupt
        })
    }

    /// Whether a finished shard's header can still be read from the disk.
    pub async fn has_intact_header(self: &Arc<Self>, id: ShardId) -> bool {
        let open = move |this: &Self| ShardFile::open(this.shared.disk.open_uncached(&this.path(id))?, id);
        self.blocking(open).await.is_ok()
    }

    /// Appends whole blocks to an unfinished shard, which offset 0 creates. After an error, the shard must be
    /// written again from its start. Blocks.
    pub fn write(&self, id: ShardId, generation: u64, offset: u64, data: &[u8]) -> io::Result<()> {
        let (mut writers, space) = (self.writers.lock(), &self.shared.space);
        if writers.get(&id).is_some_and(|writer| writer.generation > generation) {
            return Err(refusal("a later rebuild is writing it"));
        }
        let mut writer = match writers.remove(&id) {
            _ if !data.len().is_multiple_of(SHARD_BLOCK_BYTES) => {
                return Err(refusal("a block is incomplete"));
            }
            _ if offset == 0 => self.create(id, generation)?,
            Some(writer) if writer.generation == generation && writer.length == offset => writer,
            _ => return Err(refusal("its earlier blocks were discarded")),
        };
        let stored = encode_blocks(id, offset, data);
        if !space.has_space_for(stored.len() as u64 + self.shared.config.headroom_bytes / 2) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"));
        }
        space.subtract(stored.len() as u64);
        (writer.length, writer.crc) = (offset + data.len() as u64, crc32c_append(writer.crc, data));
        if !stored.is_empty() {
            writer.append(&self.shared, &stored)?;
        }
        if writer.length / SHARD_SYNC_BYTES > offset / SHARD_SYNC_BYTES {
            writer.file.sync_data()?;
        }
        writers.insert(id, writer);
        Ok(())
    }

    fn create(&self, id: ShardId, generation: u64) -> io::Result<Writer> {
        if self.has_generation(id, generation) {
            return Err(refusal("it exists already"));
        }
        // The masters learn of the file from its entry, and have it deleted if its writer disappears.
        self.entries.write().entry(id).or_insert_with(|| Entry::unfinished(id, generation));
        self.remove(self.temporary_path(id))?;
        let file = self.shared.disk.open(&self.temporary_path(id), OpenMode::CreateNew)?;
        tracing::info!(volume = %id.volume, shard = id.number, "shard created");
        Ok(Writer { file, generation, length: 0, crc: 0, file_bytes: 0, tail: vec![0; SHARD_HEADER_BYTES] })
    }

    /// Whether there is a finished shard of this generation or a later one.
    pub fn has_generation(&self, id: ShardId, generation: u64) -> bool {
        self.file(id).is_ok_and(|file| file.header.generation >= generation)
    }

    /// Writes the header of an unfinished shard whose data matches it, and syncs the file. Blocks.
    pub fn write_header(&self, header: &ShardHeader) -> io::Result<()> {
        let mut writers = self.writers.lock();
        let writer = take_writer(&mut writers, header)?;
        if !writer.tail.is_empty() {
            writer.file.write_all_at(&[IoSlice::new(&writer.tail)], writer.file_bytes)?;
        }
        writer.file.write_all_at(&[IoSlice::new(&header.encode())], 0)?;
        writer.file.sync_data()?;
        writers.insert(header.id, writer);
        Ok(())
    }

    /// Verifies a range of an unfinished shard that has its header, bypassing the page cache. Blocks.
    pub fn read_back(&self, id: ShardId, range: &Range<u64>) -> io::Result<()> {
        ShardFile::open(self.shared.disk.open_uncached(&self.temporary_path(id))?, id)?.read(range).map(drop)
    }

    /// Gives a shard its own name after [`Shards::write_header`], replacing any earlier file. Blocks.
    pub fn publish(&self, header: &ShardHeader) -> io::Result<()> {
        let (mut writers, id) = (self.writers.lock(), header.id);
        let file = ShardFile::open(take_writer(&mut writers, header)?.file, id)?;
        self.shared.disk.rename(&self.temporary_path(id), &self.path(id))?;
        self.shared.disk.sync_dir(&self.shared.config.dir)?;
        // Closing the earlier file frees its blocks, which must not delay reads.
        let _earlier = self.entries.write().insert(id, Entry::finished(id, Ok(file)));
        tracing::info!(volume = %id.volume, shard = id.number, "shard stored");
        Ok(())
    }

    /// Deletes the unfinished file of a rebuild, and keeps the error for the masters. Blocks.
    pub fn fail_rebuild(&self, id: ShardId, generation: u64, error: String) -> io::Result<()> {
        let mut writers = self.writers.lock();
        writers.remove(&id);
        self.entries
            .write()
            .entry(id)
            .or_insert_with(|| Entry::unfinished(id, generation))
            .report
            .failed_rebuild = Some((generation, error));
        self.remove(self.temporary_path(id))
    }

    /// Deletes a shard's files, unless a later generation has been written or is being written. Blocks.
    pub fn delete(&self, id: ShardId, generation: u64) -> io::Result<()> {
        let mut writers = self.writers.lock();
        if writers.get(&id).is_some_and(|writer| writer.generation > generation)
            || self.has_generation(id, generation.saturating_add(1))
        {
            return Ok(());
        }
        writers.remove(&id);
        // On a read-only disk, the file returns at the next start, and the masters then repeat the command.
        if !self.shared.space.is_read_only() {
            self.remove(self.temporary_path(id))?;
            self.remove(self.path(id))?;
            self.shared.disk.sync_dir(&self.shared.config.dir)?;
        }
        let removed = self.entries.write().remove(&id);
        if removed.is_some() {
            tracing::info!(volume = %id.volume, shard = id.number, "shard deleted");
        }
        Ok(())
    }

    fn remove(&self, path: PathBuf) -> io::Result<()> {
        self.shared.disk.file_len(&path)?.map_or(Ok(()), |_| self.shared.disk.remove_file(&path))
    }
}

/// Takes the writer whose data `header` describes.
fn take_writer(writers: &mut BTreeMap<ShardId, Writer>, header: &ShardHeader) -> io::Result<Writer> {
    match writers.remove(&header.id).filter(|writer| writer.generation == header.generation) {
        None => Err(refusal("its blocks were discarded")),
        Some(writer)
            if (writer.length, writer.crc) == header.digest() || is_disabled(Rule::ShardDigestCompared) =>
        {
            Ok(writer)
        }
        Some(_) => Err(refusal("its data does not match the digest from the time of coding")),
    }
}
