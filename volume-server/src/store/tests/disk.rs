//! A disk with fault injection. Fault model: calls of one kind, on files with a given name suffix, fail once
//! or every time. A failing write may have written some of its bytes, and a failing sync changes nothing.
//! Calls of one kind can also be blocked until released.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, RealDisk, Space};
use parking_lot::{Condvar, Mutex};

/// The real file system without syncs, which would take most of the test time. These tests cannot observe the
/// difference, because killing a process loses none of its writes. The simulated disk covers power loss.
#[derive(Clone, Copy)]
pub(crate) struct UnsyncedDisk;

struct UnsyncedFile(Arc<dyn DiskFile>);

impl DiskFile for UnsyncedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buf, offset)
    }

    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.0.try_read_cached(buf, offset)
    }

    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.0.write_all_at(parts, offset)
    }

    fn append_at(&self, parts: &[io::IoSlice<'_>], offset: u64, buffers: &mut [Vec<u8>]) -> io::Result<()> {
        self.0.append_at(parts, offset, buffers)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let zeros = vec![0; to.saturating_sub(from) as usize];
        self.0.write_all_at(&[io::IoSlice::new(&zeros)], from)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}

impl Disk for UnsyncedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(UnsyncedFile(RealDisk.open(path, mode)?)))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        RealDisk.open_uncached(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.read_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        RealDisk.file_len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_file(path)
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        RealDisk.lock(path)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Read,
    Write,
    Sync,
    Preallocator,
    SetLen,
    /// The rename that puts a file in place.
    Publish,
}

#[derive(Debug, Clone)]
pub(crate) struct Fault {
    pub call: Call,
    pub ends_with: &'static str,
    pub kind: io::ErrorKind,
    /// Bytes of a failing write that reach the file.
    pub partial: usize,
    pub once: bool,
}

#[derive(Default)]
struct Plan {
    faults: Vec<Fault>,
    calls: Vec<(Call, PathBuf)>,
    /// The size of the largest read, and the total bytes read.
    reads: (usize, usize),
    free: Option<u64>,
    blocked: Option<(Call, &'static str)>,
    /// The number of directory operations that succeed before one fails.
    directory_ops_left: Option<usize>,
    /// A file name suffix, and the byte range that is unreadable in those files.
    unreadable: Option<(&'static str, Range<u64>)>,
}

#[derive(Clone, Default)]
pub(crate) struct FaultyDisk(Arc<Mutex<Plan>>, Arc<Condvar>);

impl FaultyDisk {
    /// Blocks matching calls until `release`.
    pub fn block_calls(&self, call: Call, ends_with: &'static str) {
        self.0.lock().blocked = Some((call, ends_with));
    }

    /// Releases the blocked calls.
    pub fn release(&self) {
        self.0.lock().blocked = None;
        self.1.notify_all();
    }

    pub fn set(&self, fault: Fault) {
        self.0.lock().faults.push(fault);
    }

    pub fn heal(&self) {
        self.0.lock().faults.clear();
    }

    /// Fails one rename, removal or directory sync, after `ops_before_failure` of them succeed.
    pub fn fail_directory_op_after(&self, ops_before_failure: usize) {
        self.0.lock().directory_ops_left = Some(ops_before_failure);
    }

    /// Whether that failure is still pending.
    pub fn is_directory_failure_pending(&self) -> bool {
        self.0.lock().directory_ops_left.is_some()
    }

    fn directory_op(&self) -> io::Result<()> {
        let left = &mut self.0.lock().directory_ops_left;
        match *left {
            Some(0) => {
                *left = None;
                Err(io::ErrorKind::Other.into())
            }
            Some(more) => {
                *left = Some(more - 1);
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Makes a byte range of the matching files unreadable. Reads stop short before it.
    pub fn make_unreadable(&self, ends_with: &'static str, part: Range<u64>) {
        self.0.lock().unreadable = Some((ends_with, part));
    }

    /// Returns how many bytes of a read succeed.
    fn readable(&self, path: &Path, offset: u64, len: usize) -> io::Result<usize> {
        match &self.0.lock().unreadable {
            Some((ends_with, lost)) if path.to_str().unwrap().ends_with(ends_with) => match offset {
                before if before < lost.start => Ok(len.min((lost.start - before) as usize)),
                after if after >= lost.end => Ok(len),
                _ => Err(io::ErrorKind::Other.into()),
            },
            _ => Ok(len),
        }
    }

    pub fn set_free(&self, free: u64) {
        self.0.lock().free = Some(free);
    }

    /// All calls on the matching files except reads, in order.
    pub fn changes(&self, ends_with: &str) -> Vec<Call> {
        let plan = self.0.lock();
        let file_calls = plan.calls.iter().filter(|(_, p)| p.to_str().unwrap().ends_with(ends_with));
        file_calls.map(|(call, _)| *call).filter(|call| *call != Call::Read).collect()
    }

    pub fn count(&self, call: Call, ends_with: &str) -> usize {
        self.0
            .lock()
            .calls
            .iter()
            .filter(|(c, p)| *c == call && p.to_str().unwrap().ends_with(ends_with))
            .count()
    }

    /// Returns and resets the size of the largest read and the total bytes read.
    pub fn reads(&self) -> (usize, usize) {
        std::mem::take(&mut self.0.lock().reads)
    }

    fn matching_fault(&self, call: Call, path: &Path) -> Option<Fault> {
        let mut plan = self.0.lock();
        plan.calls.push((call, path.to_owned()));
        let is_blocked = |plan: &mut Plan| {
            plan.blocked
                .is_some_and(|(blocked, ends)| blocked == call && path.to_str().unwrap().ends_with(ends))
        };
        self.1.wait_while(&mut plan, is_blocked);
        let at = plan
            .faults
            .iter()
            .position(|f| f.call == call && path.to_str().unwrap().ends_with(f.ends_with))?;
        let fault = plan.faults[at].clone();
        if fault.once {
            plan.faults.remove(at);
        }
        Some(fault)
    }

    fn check(&self, call: Call, path: &Path) -> io::Result<()> {
        self.matching_fault(call, path).map_or(Ok(()), |fault| Err(fault.kind.into()))
    }
}

struct FaultyFile {
    disk: FaultyDisk,
    path: PathBuf,
    inner: Arc<dyn DiskFile>,
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.check(Call::Read, &self.path)?;
        let readable = self.disk.readable(&self.path, offset, buf.len())?;
        let buf = &mut buf[..readable];
        let mut plan = self.disk.0.lock();
        let (largest, all) = plan.reads;
        plan.reads = (largest.max(buf.len()), all + buf.len());
        drop(plan);
        self.inner.read_at(buf, offset)
    }

    fn try_read_cached(&self, _: &mut [u8], _: u64) -> io::Result<Option<usize>> {
        // Always miss the cache, to exercise the path that tests on the real disk do not take.
        Ok(None)
    }

    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        if let Some(fault) = self.disk.matching_fault(Call::Write, &self.path) {
            let all: Vec<u8> = parts.iter().flat_map(|p| p.iter().copied()).collect();
            let some = &all[..fault.partial.min(all.len())];
            self.inner.write_all_at(&[io::IoSlice::new(some)], offset)?;
            return Err(fault.kind.into());
        }
        self.inner.write_all_at(parts, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.check(Call::Sync, &self.path)?;
        self.inner.sync_data()
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.disk.check(Call::Preallocator, &self.path)?;
        self.inner.preallocate_zeros(from, to)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.check(Call::SetLen, &self.path)?;
        self.inner.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let inner = UnsyncedDisk.open(path, mode)?;
        Ok(Arc::new(FaultyFile { disk: self.clone(), path: path.to_owned(), inner }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        UnsyncedDisk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        UnsyncedDisk.read_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        UnsyncedDisk.file_len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check(Call::Publish, to)?;
        self.directory_op()?;
        UnsyncedDisk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.directory_op()?;
        UnsyncedDisk.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.directory_op()?;
        UnsyncedDisk.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let real = UnsyncedDisk.space(path)?;
        Ok(Space { free: self.0.lock().free.unwrap_or(real.free), ..real })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        UnsyncedDisk.lock(path)
    }
}
