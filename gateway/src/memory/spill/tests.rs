use super::*;
use hay_common::disk::{DirLock, Disk, RealDisk, Space};
use parking_lot::Mutex;
use std::path::Path;

/// An injected disk fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Only this many bytes are free.
    Free(u64),
    /// Opening a file fails, as without descriptors or permission.
    Open,
    /// Writes fail halfway, as with `ENOSPC`.
    Write,
    /// Writes block until the fault is changed or cleared.
    Hang,
    /// Reads return a flipped bit.
    Flip,
    /// A file is shorter than the data written to it.
    Short,
}

/// The real disk, with one fault at a time.
#[derive(Clone)]
pub(crate) struct FaultyDisk(Arc<Mutex<Fault>>, ClosingThreads, Arc<AtomicU64>);

/// The threads that closed a file.
type ClosingThreads = Arc<Mutex<Vec<std::thread::ThreadId>>>;

impl FaultyDisk {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Fault::None)), ClosingThreads::default(), Arc::default())
    }

    /// The bytes whose write-back has been started.
    pub(crate) fn written_back(&self) -> u64 {
        self.2.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, fault: Fault) {
        *self.0.lock() = fault;
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if *self.0.lock() == Fault::Open {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(Arc::new(FaultyFile(self.clone(), RealDisk.open(path, mode)?)))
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
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        match *self.0.lock() {
            Fault::Free(free) => Ok(Space { free, total: u64::MAX }),
            _ => Ok(Space { free: u64::MAX, ..RealDisk.space(path)? }),
        }
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        RealDisk.lock(path)
    }
}

struct FaultyFile(FaultyDisk, Arc<dyn DiskFile>);

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.0.1.lock().push(std::thread::current().id());
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let read = self.1.read_at(buf, offset)?;
        match *self.0.0.lock() {
            Fault::Flip => buf[read / 2] ^= 1,
            Fault::Short if offset > 0 => return Ok(0),
            Fault::Short => return Ok(read / 2),
            _ => {}
        }
        Ok(read)
    }
    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.1.try_read_cached(buf, offset)
    }
    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        // Bound the wait, so that a failing test does not hang.
        for _ in 0..30_000 {
            if *self.0.0.lock() != Fault::Hang {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        if *self.0.0.lock() == Fault::Write {
            self.1.write_all_at(&[IoSlice::new(&parts[0][..parts[0].len() / 2])], offset)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.1.write_all_at(parts, offset)
    }
    fn start_write_back(&self, from: u64, to: u64) {
        self.0.2.fetch_add(to - from, Ordering::Relaxed);
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1.sync_data()
    }
    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.1.preallocate_zeros(from, to)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.1.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.1.len()
    }
}

fn spill_dir() -> (SpillDir, FaultyDisk, tempfile::TempDir) {
    let (disk, dir) = (FaultyDisk::new(), tempfile::tempdir().unwrap());
    let spill_dir = SpillDir::open(Arc::new(disk.clone()), dir.path().join("gateway/spill"), 1000).unwrap();
    (spill_dir, disk, dir)
}

fn read(file: &Option<SpillFile>) -> Result<Vec<u8>, SpillError> {
    let file = file.as_ref().unwrap();
    let mut bytes = vec![0; file.len()];
    file.read(&mut bytes).map(|()| bytes)
}

#[test]
fn spill_file_round_trips_and_is_unlinked() {
    use std::os::unix::fs::PermissionsExt;
    let (spill_dir, _, dir) = spill_dir();
    let mut file = None;
    spill_dir.append(&mut file, b"first, ", 0).unwrap();
    spill_dir.append(&mut file, b"then", 0).unwrap();
    assert_eq!(read(&file).unwrap(), b"first, then");
    let spill = dir.path().join("gateway/spill");
    assert!(std::fs::read_dir(&spill).unwrap().next().is_none());
    assert_eq!(std::fs::metadata(&spill).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn leftover_spill_files_are_removed_at_startup() {
    let (_, _, dir) = spill_dir();
    let spill = dir.path().join("gateway/spill");
    std::fs::write(spill.join("aside-0"), "left over").unwrap();
    let spill_dir = SpillDir::open(RealDisk::shared(), spill.clone(), 0).unwrap();
    assert!(std::fs::read_dir(&spill).unwrap().next().is_none());
    spill_dir.append(&mut None, b"x", 0).unwrap();
}

#[test]
fn unrelated_entries_are_kept() {
    let (_, _, dir) = spill_dir();
    let spill = dir.path().join("gateway/spill");
    let elsewhere = dir.path().join("elsewhere");
    std::fs::write(&elsewhere, "precious").unwrap();
    for file in ["notes", "0", "aside-", "aside-1.txt", "aside-+1"] {
        std::fs::write(spill.join(file), "precious").unwrap();
    }
    std::fs::create_dir(spill.join("lost+found")).unwrap();
    std::fs::create_dir(spill.join("aside-0")).unwrap();
    std::os::unix::fs::symlink(&elsewhere, spill.join("aside-1")).unwrap();
    std::fs::write(spill.join("aside-2"), "left over").unwrap();
    let before = RealDisk.read_dir(&spill).unwrap();
    let spill_dir = SpillDir::open(RealDisk::shared(), spill.clone(), 0).unwrap();
    let mut file = None;
    spill_dir.append(&mut file, b"x", 0).unwrap();
    assert_eq!(read(&file).unwrap(), b"x");
    let mut after = RealDisk.read_dir(&spill).unwrap();
    after.push("aside-2".into());
    after.sort();
    assert_eq!(after, before);
    assert_eq!(std::fs::read(&elsewhere).unwrap(), b"precious");
}

#[test]
fn symlinked_or_foreign_directory_is_rejected() {
    let (_, _, dir) = spill_dir();
    let (spill, link) = (dir.path().join("gateway/spill"), dir.path().join("link"));
    std::fs::write(spill.join("aside-0"), "precious").unwrap();
    std::os::unix::fs::symlink(&spill, &link).unwrap();
    let error = SpillDir::open(RealDisk::shared(), link, 0).err().unwrap();
    assert!(error.to_string().contains("symbolic link"), "{error}");
    assert!(spill.join("aside-0").exists());
    let uid = rustix::process::geteuid().as_raw();
    check_ownership(&spill, uid).unwrap();
    assert!(check_ownership(&spill, uid + 1).unwrap_err().to_string().contains("belongs to user"));
}

#[test]
fn files_are_closed_on_one_blocking_thread() {
    let (spill_dir, disk, _dir) = spill_dir();
    let spill_file = || {
        let mut file = None;
        spill_dir.append(&mut file, b"x", 0).unwrap();
        file
    };
    let test_thread = std::thread::current().id();
    drop(spill_file());
    assert_eq!(*disk.1.lock(), [test_thread], "without a runtime, the file is closed inline");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let spill_files = || (0..50).map(|_| spill_file()).collect::<Vec<_>>();
    runtime.block_on(async {
        let wait_until_closed = async || {
            while disk.1.lock().len() < 50 {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            std::mem::take(&mut *disk.1.lock())
        };
        disk.1.lock().clear();
        drop(spill_files());
        assert!(!wait_until_closed().await.contains(&test_thread), "a file was closed on an async thread");
        let files = spill_files();
        {
            // Slow down closing, so that any extra threads have time to start.
            let _slow = disk.1.lock();
            drop(files);
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        let threads = wait_until_closed().await;
        assert!(threads.iter().all(|id| *id == threads[0]), "too many closing threads: {threads:?}");
    });
}

#[test]
fn corruption_is_detected_and_failed_write_changes_nothing() {
    let (spill_dir, disk, _dir) = spill_dir();
    let mut file = None;
    spill_dir.append(&mut file, b"first, ", 0).unwrap();
    for fault in [Fault::Write, Fault::Free(1000 + SPILL_HEADROOM_BYTES + 6)] {
        disk.set(fault);
        assert!(spill_dir.append(&mut file, b"failing", 0).is_err(), "{fault:?}");
        disk.set(Fault::None);
        assert_eq!(read(&file).unwrap(), b"first, ");
    }
    disk.set(Fault::Free(1000 + SPILL_HEADROOM_BYTES + 4));
    spill_dir.append(&mut file, b"then", 0).unwrap();
    disk.set(Fault::None);
    assert_eq!(read(&file).unwrap(), b"first, then");
    disk.set(Fault::Flip);
    assert!(matches!(read(&file), Err(SpillError::Corrupt)));
    disk.set(Fault::Short);
    assert!(matches!(read(&file), Err(SpillError::Io(_))));
    disk.set(Fault::Open);
    assert!(matches!(spill_dir.append(&mut None, b"x", 0), Err(SpillError::Io(_))));
}

#[test]
fn large_spills_leave_as_much_free_space_as_they_take() {
    let (spill_dir, disk, _dir) = spill_dir();
    disk.set(Fault::Free(10 << 30));
    spill_dir.append(&mut None, b"x", 10 << 30).unwrap();
    assert!(matches!(spill_dir.append(&mut None, b"x", 11 << 30), Err(SpillError::NearlyFull)));
}

#[test]
fn spilled_data_is_encrypted_on_disk() {
    let (spill_dir, _, _dir) = spill_dir();
    let text = "confidential upload data ".repeat(20_000);
    let mut file = None;
    spill_dir.append(&mut file, text.as_bytes(), 0).unwrap();
    spill_dir.append(&mut file, text.as_bytes(), 0).unwrap();
    let mut stored = vec![0; 2 * text.len()];
    read_exact_at(file.as_ref().unwrap().handle().unwrap(), &mut stored, 0).unwrap();
    assert!(!stored.windows(12).any(|part| part == b"confidential"));
    assert_ne!(stored[..text.len()], stored[text.len()..], "equal data encrypts differently");
    assert_eq!(read(&file).unwrap(), text.repeat(2).as_bytes());
}
