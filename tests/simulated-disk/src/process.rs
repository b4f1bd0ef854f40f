//! One process's handle to the simulated disk.

use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, Space};

use crate::error::{not_found, process_crashed};
use crate::faults::{Failure, Outcome};
use crate::file::{BLOCK_BYTES, File};
use crate::image::FileId;
use crate::{FalseSync, SimulatedDisk, State};

/// The size from which a file counts as large. Preallocated volumes and logs exceed it from the start.
const LARGE_FILE_BYTES: u64 = 256 << 10;

/// The kind of a disk call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// Opens an existing file.
    Open,
    /// Creates a file.
    Create,
    CreateDir,
    ReadDir,
    /// Queries a file's length.
    Len,
    Rename,
    Remove,
    /// Syncs a directory's entries.
    SyncDir,
    /// Queries the free space.
    Space,
    Read,
    Write,
    /// Syncs a file's data.
    Sync,
    /// Writes and syncs zeros.
    ZeroAhead,
    /// Truncates or extends a file.
    SetLen,
}

impl Call {
    /// Whether the call can change what a later process finds on the disk.
    pub fn changes(self) -> bool {
        !matches!(self, Self::Open | Self::ReadDir | Self::Len | Self::Space | Self::Read)
    }

    /// Whether the call makes something durable. Any state that a power loss can leave between two such calls
    /// is also reachable just before the second.
    pub fn syncs(self) -> bool {
        matches!(self, Self::Sync | Self::SyncDir | Self::ZeroAhead)
    }
}

pub(crate) struct ProcessDisk {
    pub disk: SimulatedDisk,
    pub generation: u64,
}

impl ProcessDisk {
    /// Runs `work` unless a fault is injected. If the process crashes during the call, `work` may or may not
    /// have run.
    fn call<T>(
        &self,
        call: Call,
        path: &Path,
        work: impl FnOnce(&mut State) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.disk.0.lock();
        if state.generation != self.generation {
            return Err(process_crashed());
        }
        match state.intercept(call, path.as_os_str(), [0; 2]) {
            Outcome::Done => work(&mut state),
            Outcome::Fails(failure) => Err(failure.error(call)),
            Outcome::Crashes(crash_kind) => {
                if state.choices.flip() {
                    // The crashed caller never sees the result.
                    let _ = work(&mut state);
                }
                state.crash(crash_kind);
                Err(process_crashed())
            }
        }
    }
}

impl Disk for ProcessDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let file = match mode {
            OpenMode::Read | OpenMode::ReadWrite => {
                self.call(Call::Open, path, |state| state.image.find(path).ok_or_else(not_found))
            }
            OpenMode::CreateNew => self.call(Call::Create, path, |state| match state.is_full {
                true => Err(Failure::Full.error(Call::Create)),
                false => state.image.create(path),
            }),
        }?;
        let path = path.as_os_str().to_owned();
        Ok(Arc::new(ProcessFile { disk: self.disk.clone(), generation: self.generation, file, path }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(Call::CreateDir, path, |state| {
            state.image.create_dirs(path);
            Ok(())
        })
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.call(Call::ReadDir, path, |state| match state.image.has_dir(path) {
            true => Ok(state.image.names_in(path)),
            false => Err(not_found()),
        })
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.call(Call::Len, path, |state| {
            state.image.find(path).map(|file| state.image.file(file).map(File::len)).transpose()
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(Call::Rename, to, |state| state.image.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.call(Call::Remove, path, |state| state.image.remove(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(Call::SyncDir, path, |state| state.image.sync_dir(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        const TOTAL: u64 = 1 << 42;
        self.call(Call::Space, path, |state| {
            Ok(Space { free: if state.is_full { 0 } else { TOTAL }, total: TOTAL })
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut state = self.disk.0.lock();
        if state.generation != self.generation {
            return Err(process_crashed());
        }
        if !state.locked.insert(path.as_os_str().to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(Lock {
            disk: self.disk.clone(),
            generation: self.generation,
            path: path.as_os_str().to_owned(),
        }))
    }

    fn simulated_latency(&self) -> Option<Duration> {
        let mut state = self.disk.0.lock();
        let limit = u32::try_from(state.latency_max.as_micros()).unwrap_or(u32::MAX - 1);
        let micros = if limit == 0 { 0 } else { state.choices.below(limit + 1) };
        Some(Duration::from_micros(micros.into()))
    }
}

struct Lock {
    disk: SimulatedDisk,
    generation: u64,
    path: OsString,
}

impl DirLock for Lock {}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut state = self.disk.0.lock();
        if state.generation == self.generation {
            state.locked.remove(&self.path);
        }
    }
}

struct ProcessFile {
    disk: SimulatedDisk,
    generation: u64,
    file: FileId,
    /// The path under which the file was opened.
    path: OsString,
}

impl ProcessFile {
    /// Runs `work`, passing it the outcome chosen for the call.
    fn call<T>(
        &self,
        call: Call,
        position: [u64; 2],
        work: impl FnOnce(&mut State, Outcome) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut state = self.disk.0.lock();
        if state.generation != self.generation {
            return Err(process_crashed());
        }
        let outcome = state.intercept(call, &self.path, position);
        let done = work(&mut state, outcome);
        match outcome {
            Outcome::Done => done,
            Outcome::Fails(failure) => Err(failure.error(call)),
            Outcome::Crashes(crash_kind) => {
                state.crash(crash_kind);
                Err(process_crashed())
            }
        }
    }
}

impl State {
    /// Returns the offset that a write of `from..to` actually reaches.
    fn write_end(&mut self, file: FileId, [from, to]: [u64; 2], outcome: Outcome) -> io::Result<u64> {
        let done = if outcome == Outcome::Done { to - from } else { self.partial_len(to - from) };
        let len = self.image.file(file)?.len();
        let limit = if self.is_full { len.clamp(from, to) } else { to };
        Ok(limit.min(from + done))
    }

    fn sync(&mut self, file: FileId, path: &OsStr, outcome: Outcome) -> io::Result<()> {
        let synced = self.image.file_mut(file)?;
        match (outcome, self.false_sync) {
            (Outcome::Done, Some(FalseSync::Suffix(ending))) if path.to_string_lossy().ends_with(ending) => {}
            (Outcome::Done, Some(FalseSync::Large)) if synced.len() >= LARGE_FILE_BYTES => synced.fake_sync(),
            (Outcome::Done, _) => synced.sync(),
            (Outcome::Fails(_), _) => synced.fail_sync(self.choices.flip()),
            // If the power is lost, that decides how much was synced.
            (Outcome::Crashes(_), _) => {}
        }
        Ok(())
    }

    /// Applies media faults to a read.
    fn corrupt_read(&mut self, file: FileId, buf: &mut [u8], offset: u64) -> io::Result<()> {
        const BLOCK: u64 = BLOCK_BYTES as u64;
        if self.choices.one_in(self.fault_rates.rot) && !buf.is_empty() {
            let at = u64::from(self.choices.below(buf.len() as u32));
            let bit = self.choices.below(8);
            let flip = |byte: Option<&mut u8>| {
                if let Some(byte) = byte {
                    *byte ^= 1 << bit;
                }
            };
            flip(buf.get_mut(at as usize));
            let position = offset + at;
            let corrupted = self.image.file_mut(file)?;
            corrupted.corrupt(position / BLOCK, |block| flip(block.get_mut((position % BLOCK) as usize)));
        }
        // Never twice in a row, which would be indistinguishable from the real content.
        let is_misread = self.choices.one_in(self.fault_rates.misread) && !self.has_misread;
        self.has_misread = is_misread;
        if is_misread {
            let files = self.image.paths().count() as u32;
            let other = self.choices.below(files) as usize;
            let other = self.image.paths().nth(other).and_then(|path| self.image.find(path)).unwrap_or(file);
            let other = self.image.file(other)?;
            let blocks = u32::try_from(other.len() / BLOCK).unwrap_or(u32::MAX);
            let from = u64::from(self.choices.below(blocks + 1)) * BLOCK + offset % BLOCK;
            other.read(buf, from);
        }
        self.misread(buf);
        Ok(())
    }
}

impl DiskFile for ProcessFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.call(Call::Read, [offset, offset + buf.len() as u64], |state, outcome| {
            if outcome != Outcome::Done {
                return Ok(0);
            }
            let read = state.image.file(self.file)?.read(buf, offset);
            state.corrupt_read(self.file, buf.get_mut(..read).unwrap_or_default(), offset)?;
            Ok(read)
        })
    }

    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        let mut state = self.disk.0.lock();
        let miss_rate = state.fault_rates.page_cache_miss;
        let cached = match state.choices.one_in(miss_rate) {
            false => buf.len(),
            true => state.choices.below(u32::try_from(buf.len()).unwrap_or(u32::MAX)) as usize,
        };
        drop(state);
        match buf.get_mut(..cached).filter(|cached| !cached.is_empty()) {
            Some(cached) => self.read_at(cached, offset).map(Some),
            None => Ok(None),
        }
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let end = offset + parts.iter().map(|part| part.len() as u64).sum::<u64>();
        self.call(Call::Write, [offset, end], |state, outcome| {
            let done = state.write_end(self.file, [offset, end], outcome)?;
            state.image.file_mut(self.file)?.write(parts, offset, done - offset);
            check_complete(done, end)
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.call(Call::Sync, [0; 2], |state, outcome| state.sync(self.file, &self.path, outcome))
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.call(Call::ZeroAhead, [from, to], |state, outcome| {
            let done = state.write_end(self.file, [from, to], outcome)?;
            state.image.file_mut(self.file)?.zero(from, done);
            if done == to {
                state.record_snapshot(Call::Sync);
                state.sync(self.file, &self.path, outcome)?;
            }
            check_complete(done, to)
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.call(Call::SetLen, [len; 2], |state, outcome| {
            if outcome == Outcome::Done || matches!(outcome, Outcome::Crashes(_)) && state.choices.flip() {
                state.image.file_mut(self.file)?.set_len(len);
            }
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.call(Call::Len, [0; 2], |state, _| state.image.file(self.file).map(File::len))
    }
}

fn check_complete(done: u64, wanted: u64) -> io::Result<()> {
    if done < wanted { Err(Failure::Full.error(Call::Write)) } else { Ok(()) }
}
