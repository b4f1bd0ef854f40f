//! Writes downloaded files below one local directory. Each directory is opened relative to its parent without
//! following symlinks, so no stored name can escape. An existing file is overwritten as by `cp`, even through
//! a symlink; see [`overwrite`].

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use hay_common::hashing::content_hash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::random::Random;
use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, FileType, FlockOperation, Mode, OFlags, flock, fstat, fsync, mkdirat, open, openat, renameat,
    statat, unlinkat,
};
use rustix::io::Errno;

use super::overwrite::{self, Existing};

/// Why a local file cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The stored name would escape the root or is invalid locally.
    #[error("is no name for a local file (it would lead outside the target, or can't exist)")]
    UnsafeName,
    /// A parent in the path is not a directory.
    #[error("{0:?} is in the way: it is not a directory (symlinks are not followed below the target)")]
    InTheWay(String),
    /// The temporary file was moved or replaced while it was being written.
    #[error("{0:?}, where it was being written, is another file by now")]
    Moved(String),
    /// The destination is a directory.
    #[error("a directory of that name is in the way")]
    IsDirectory,
    /// The destination is a symlink whose target does not exist.
    #[error("the local target is a dangling symlink; remove it, or create the file that it points to")]
    Dangling,
    /// The destination exists, and the user may not write to it.
    #[error("the local file is not writable (permission denied); change its mode or remove it")]
    ReadOnly,
    /// An operating system error.
    #[error("can't be written: {0}")]
    Io(#[from] io::Error),
}

/// Splits a stored path into local names.
///
/// # Errors
/// Fails if a segment would escape the root or is not a valid name.
pub fn local_segments(relative: &str) -> Result<Vec<&str>, LocalError> {
    let inner = relative.strip_suffix('/').unwrap_or(relative);
    let segments: Vec<&str> = inner.split('/').collect();
    let safe = |segment: &&str| !matches!(*segment, "" | "." | "..") && !segment.contains('\0');
    if segments.iter().all(safe) { Ok(segments) } else { Err(LocalError::UnsafeName) }
}

/// The directory that confines all writes. Cheap to clone.
#[derive(Clone)]
pub struct LocalRoot {
    directory: Arc<OwnedFd>,
    /// Directories with new entries that have not been synced yet.
    unsynced: Arc<Mutex<BTreeSet<String>>>,
}

/// Suffix of partially downloaded files.
const PART_ENDING: &str = ".hay-part";

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const PART: OFlags = OFlags::RDWR.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
const NEW_PART: OFlags = PART.union(OFlags::CREATE).union(OFlags::EXCL);

impl LocalRoot {
    /// Opens an existing directory. It may be a symlink, because the user named it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let directory = Arc::new(open(path, DIRECTORY, Mode::empty())?);
        Ok(Self { directory, unsynced: Arc::default() })
    }

    /// Creates a directory and its missing parents.
    pub fn make_directory(&self, relative: &str) -> Result<(), LocalError> {
        self.descend(&local_segments(relative)?).map(drop)
    }

    /// Opens the directory at `segments`, creating missing ones on the way.
    fn descend(&self, segments: &[&str]) -> Result<Arc<OwnedFd>, LocalError> {
        let mut here = self.directory.clone();
        for segment in segments {
            let entered = openat(&here, *segment, DIRECTORY | OFlags::NOFOLLOW, Mode::empty());
            let entered = match entered {
                Err(Errno::NOENT) => {
                    match mkdirat(&here, *segment, Mode::from_raw_mode(0o777)) {
                        // A concurrent transfer may have just created it.
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(error) => return Err(LocalError::Io(error.into())),
                    }
                    openat(&here, *segment, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())
                }
                other => other,
            };
            here = match entered {
                Ok(fd) => Arc::new(fd),
                Err(Errno::NOTDIR | Errno::LOOP) => return Err(LocalError::InTheWay((*segment).to_owned())),
                Err(error) => return Err(LocalError::Io(error.into())),
            };
        }
        Ok(here)
    }

    /// Creates an empty file that has a temporary name until it is published. The name is deterministic, so a
    /// file left by a killed command is reused. A partial large file is left alone, so that it can still be
    /// resumed. An existing FIFO or device is opened instead.
    pub fn create(&self, relative: &str, random: &dyn Random) -> Result<PartFile, LocalError> {
        let place = Place::of(self, relative)?;
        overwrite::check(&place.directory, &place.name)?;
        if place.existing == Existing::Special {
            let special = overwrite::open(&place.directory, &place.name)?;
            return Ok(self.part(&place, String::new(), special.into(), End::Direct));
        }
        let mut part = self.resume_at(&place, random)?;
        if part.file.metadata()?.len() > CHUNK_BYTES_MAX as u64 {
            return self.own(&place, random);
        }
        if part.end == End::Kept {
            part.end = End::Removed;
        }
        part.file.set_len(0)?;
        Ok(part)
    }

    /// Creates an empty temporary file with a random name.
    fn own(&self, place: &Place, random: &dyn Random) -> Result<PartFile, LocalError> {
        let own = format!(".hay-{:016x}.part", random.u64());
        match place.open(&own, NEW_PART) {
            Ok(fd) => Ok(self.part(place, own, fd, End::Removed)),
            // A file may be writable although its directory is not.
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::NOENT)
                if place.existing == Existing::File =>
            {
                Ok(self.part(place, own, unnamed_file(random)?.into(), End::Unnamed))
            }
            Err(error) => Err(LocalError::Io(error.into())),
        }
    }

    fn part(&self, place: &Place, part: String, fd: OwnedFd, end: End) -> PartFile {
        let Place { directory, above, name, .. } = place.clone();
        PartFile { directory, part, name, file: File::from(fd), end, above, unsynced: self.unsynced.clone() }
    }

    /// Opens the resumable temporary file of a large download. Existing data is kept, and the file survives
    /// being dropped unfinished. It is locked, so a concurrent download gets a separate file.
    pub fn resume(&self, relative: &str, random: &dyn Random) -> Result<PartFile, LocalError> {
        self.resume_at(&Place::of(self, relative)?, random)
    }

    fn resume_at(&self, place: &Place, random: &dyn Random) -> Result<PartFile, LocalError> {
        let lock = |fd: &OwnedFd| flock(fd, FlockOperation::NonBlockingLockExclusive);
        let part = part_name(&place.name);
        // The creator owns the file unless another process locked it first. On file systems without locks, an
        // existing file is never reused.
        if let Ok(fd) = place.open(&part, NEW_PART)
            && lock(&fd) != Err(Errno::WOULDBLOCK)
            && is_plainly(&place.directory, &part, &fd)
        {
            return Ok(self.part(place, part, fd, End::Kept));
        }
        let own = self.own(place, random)?;
        if let Ok(fd) = place.open(&part, PART)
            && lock(&fd).is_ok()
            && is_plainly(&place.directory, &part, &fd)
            && have_one_owner(&fd, &own.file)
        {
            return Ok(self.part(place, part, fd, End::Kept));
        }
        Ok(own)
    }

    /// Marks the directory of an already existing file for syncing, since an interrupted command may not have
    /// synced it.
    pub fn found(&self, relative: &str) {
        let above = relative.rsplit_once('/').map_or("", |(above, _)| above);
        self.unsynced.lock().insert(above.to_owned());
    }

    /// Makes the names of all published files durable. Syncing once at the end is cheaper than once per file.
    /// Blocks.
    pub fn sync_names(&self) -> Result<(), LocalError> {
        let mut directories = BTreeSet::new();
        for directory in std::mem::take(&mut *self.unsynced.lock()) {
            let above = directory.match_indices('/').filter_map(|(end, _)| directory.get(..end));
            directories.extend(above.map(str::to_owned));
            directories.extend([String::new(), directory]);
        }
        for directory in directories {
            let path = if directory.is_empty() { "." } else { &directory };
            let synced = openat(&self.directory, path, DIRECTORY, Mode::empty()).and_then(fsync);
            match synced {
                // Some file systems cannot sync directories, and a directory may have been removed since.
                Ok(()) | Err(Errno::INVAL | Errno::NOENT) => {}
                Err(error) => return Err(LocalError::Io(error.into())),
            }
        }
        Ok(())
    }

    /// Whether the destination is a FIFO or device, which must be written in order.
    pub fn is_special(&self, relative: &str) -> bool {
        Place::of(self, relative).is_ok_and(|place| place.existing == Existing::Special)
    }

    /// Opens the destination for reading, if it is a regular file or a symlink to one.
    pub fn existing(&self, relative: &str) -> Option<File> {
        let segments = local_segments(relative).ok()?;
        let (name, above) = segments.split_last()?;
        let mut here = self.directory.clone();
        for segment in above {
            here = Arc::new(openat(&here, *segment, DIRECTORY | OFlags::NOFOLLOW, Mode::empty()).ok()?);
        }
        // Opening a FIFO or device has side effects.
        overwrite::examine(&here, name).ok().filter(|existing| *existing == Existing::File)?;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        openat(&here, *name, flags, Mode::empty()).ok().map(File::from)
    }

    /// Whether an entry exists at a stored path. A final symlink is not followed.
    pub fn exists(&self, relative: &str) -> Result<bool, LocalError> {
        let segments = local_segments(relative)?;
        let path = segments.join("/");
        match statat(&self.directory, &path, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok(true),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(error) => Err(LocalError::Io(error.into())),
        }
    }
}

/// A file's destination: its open parent directory and its name.
#[derive(Clone)]
struct Place {
    directory: Arc<OwnedFd>,
    /// The parent directory's path relative to the root.
    above: String,
    name: String,
    existing: Existing,
}

impl Place {
    fn of(root: &LocalRoot, relative: &str) -> Result<Self, LocalError> {
        let segments = local_segments(relative)?;
        let (name, above) = segments.split_last().ok_or(LocalError::UnsafeName)?;
        let directory = root.descend(above)?;
        let existing = overwrite::examine(&directory, name)?;
        Ok(Self { directory, above: above.join("/"), name: (*name).to_owned(), existing })
    }

    fn open(&self, part: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        // The existing file may be private, and its mode is applied only at the end.
        let mode = if self.existing == Existing::Nothing { 0o666 } else { 0o600 };
        openat(&self.directory, part, flags, Mode::from_raw_mode(mode))
    }
}

/// Creates a private file in the system's temporary directory, which disappears when it is closed.
pub fn unnamed_file(random: &dyn Random) -> io::Result<File> {
    let path = std::env::temp_dir().join(format!(".hay-{:016x}.part", random.u64()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path).map(|()| file)
}

/// Whether `name` is the temporary name of a partial download.
pub fn is_part(name: &str) -> bool {
    name.starts_with('.')
        && (name.ends_with(PART_ENDING) || (name.starts_with(".hay-") && name.ends_with(".part")))
}

/// Returns a file's temporary name, using a hash if it would be too long.
fn part_name(name: &str) -> String {
    const NAME_BYTES_MAX: usize = 255;
    let part = format!(".{name}{PART_ENDING}");
    if part.len() <= NAME_BYTES_MAX {
        return part;
    }
    let hash = content_hash(name.as_bytes()).to_string();
    format!(".{hash:.32}{PART_ENDING}")
}

/// Whether `file` is a regular file whose only link is `name`. This prevents writing through a planted link,
/// or to a file that another command has just published.
fn is_plainly(directory: &OwnedFd, name: &str, file: impl AsFd) -> bool {
    let (Ok(open), Ok(there)) = (fstat(file), statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)) else {
        return false;
    };
    let is_file = FileType::from_raw_mode(open.st_mode) == FileType::RegularFile;
    is_file && open.st_nlink == 1 && (open.st_dev, open.st_ino) == (there.st_dev, there.st_ino)
}

/// Whether two files have the same owner. Another user's partial file is never resumed, because that user
/// could modify it after verification.
fn have_one_owner(one: impl AsFd, other: impl AsFd) -> bool {
    matches!((fstat(one), fstat(other)), (Ok(one), Ok(other)) if one.st_uid == other.st_uid)
}

/// What happens to a temporary file when it is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// It is deleted.
    Removed,
    /// It is kept for resuming, unless it is empty.
    Kept,
    /// It has been renamed to its final name.
    Published,
    /// It has no name, and can only be copied to the destination.
    Unnamed,
    /// It is the destination itself, a FIFO or device.
    Direct,
}

/// A file under its temporary name. Dropping it deletes it, unless it was published or is resumable.
pub struct PartFile {
    directory: Arc<OwnedFd>,
    part: String,
    name: String,
    file: File,
    end: End,
    above: String,
    unsynced: Arc<Mutex<BTreeSet<String>>>,
}

impl PartFile {
    pub fn file(&mut self) -> &mut File {
        &mut self.file
    }

    /// Duplicates the file descriptor.
    pub fn handle(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Whether writes go straight to a FIFO or device.
    pub fn is_direct(&self) -> bool {
        self.end == End::Direct
    }

    /// Fails if the destination exists and must not be overwritten.
    pub fn check_destination(&self) -> Result<(), LocalError> {
        overwrite::check(&self.directory, &self.name)
    }

    /// Moves the contents to the destination, by a rename if that preserves an existing file's properties and
    /// otherwise by a copy. Blocks.
    pub fn publish(mut self) -> Result<(), LocalError> {
        if self.is_direct() {
            // A block device reports write errors only now. Other special files cannot be synced.
            return match fsync(&self.file) {
                Ok(()) | Err(Errno::INVAL | Errno::ROFS) => Ok(()),
                Err(error) => Err(LocalError::Io(error.into())),
            };
        }
        if overwrite::examine(&self.directory, &self.name)? == Existing::Nothing {
            return self.rename();
        }
        let old = overwrite::open(&self.directory, &self.name)?;
        if self.end != End::Unnamed
            && !overwrite::is_symlink(&self.directory, &self.name)
            && overwrite::prepare_rename(&self.file, &old)
        {
            match self.rename() {
                // The destination is a mount point, as a file shared with a container is.
                Err(LocalError::Io(error)) if error.kind() == io::ErrorKind::ResourceBusy => {}
                renamed => return renamed,
            }
        }
        overwrite::copy_into(&self.file, &old)?;
        self.end = End::Removed;
        Ok(())
    }

    /// Renames the file to its final name. After a power loss, either the old or the new file is intact;
    /// [`LocalRoot::sync_names`] ensures that it is the new one.
    fn rename(&mut self) -> Result<(), LocalError> {
        // Sync before renaming, so that an existing file is replaced only by a complete one. Some file
        // systems also report a full disk only now.
        if let Err(error) = self.file.sync_data() {
            // The unwritten data may still be in the page cache, where a retry would verify it as correct.
            self.end = End::Removed;
            return Err(LocalError::Io(error));
        }
        if !is_plainly(&self.directory, &self.part, &self.file) {
            return Err(LocalError::Moved(self.part.clone()));
        }
        match renameat(&self.directory, &self.part, &self.directory, &self.name) {
            Ok(()) => self.end = End::Published,
            Err(Errno::ISDIR | Errno::EXIST | Errno::NOTEMPTY) => return Err(LocalError::IsDirectory),
            Err(error) => return Err(LocalError::Io(error.into())),
        }
        self.unsynced.lock().insert(std::mem::take(&mut self.above));
        Ok(())
    }
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Commands ignore a broken pipe on stdout, but a named destination must get every byte.
        self.file.write(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => io::Error::other("the pipe's reader closed it before the end"),
            _ => error,
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for PartFile {
    fn drop(&mut self) {
        let is_empty = || self.file.metadata().is_ok_and(|metadata| metadata.len() == 0);
        let is_left = self.end == End::Removed || (self.end == End::Kept && is_empty());
        if is_left && is_plainly(&self.directory, &self.part, &self.file) {
            // If this fails, the leftover file is recognisable by its name.
            let _ = unlinkat(&self.directory, &self.part, AtFlags::empty());
        }
        // Unlock explicitly, because a freshly forked child would hold the lock until it calls exec.
        let _ = flock(&self.file, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::random::SeededRandom;
    use std::os::unix::fs::symlink;

    fn put(root: &LocalRoot, relative: &str, bytes: &[u8]) -> Result<(), LocalError> {
        let mut part = root.create(relative, SeededRandom::shared(7).as_ref())?;
        part.file().write_all(bytes).unwrap();
        part.publish()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = std::fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn files_appear_whole_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        put(&root, "a/b/c", b"one").unwrap();
        put(&root, "a/b/c", b"two").unwrap();
        assert_eq!(std::fs::read(dir.path().join("a/b/c")).unwrap(), b"two");
        let mut part = root.create("a/b/d", SeededRandom::shared(8).as_ref()).unwrap();
        part.file().write_all(b"half").unwrap();
        drop(part);
        assert_eq!(names(&dir.path().join("a/b")), ["c"]);
        root.make_directory("e/f/").unwrap();
        assert!(dir.path().join("e/f").is_dir());
        assert!(root.exists("e/f/").unwrap() && !root.exists("e/g").unwrap());
    }

    #[test]
    fn names_that_lead_out_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let inside = dir.path().join("inside");
        std::fs::create_dir(&inside).unwrap();
        let root = LocalRoot::open(&inside).unwrap();
        for name in ["..", "../x", "a/../../x", "/x", "a//b", ".", "a/./b", "", "a\0b"] {
            assert!(matches!(put(&root, name, b""), Err(LocalError::UnsafeName)), "{name:?}");
            assert!(matches!(root.make_directory(name), Err(LocalError::UnsafeName)), "{name:?}");
        }
        assert_eq!(names(dir.path()), ["inside"]);
        assert_eq!(names(&inside), [""; 0]);
    }

    #[test]
    fn symlinks_are_followed_to_files_but_not_to_directories() {
        let dir = tempfile::tempdir().unwrap();
        let (inside, outside) = (dir.path().join("inside"), dir.path().join("outside"));
        std::fs::create_dir(&inside).unwrap();
        std::fs::create_dir(&outside).unwrap();
        std::fs::write(outside.join("victim"), b"kept").unwrap();
        symlink(&outside, inside.join("dir")).unwrap();
        symlink(outside.join("victim"), inside.join("file")).unwrap();
        let root = LocalRoot::open(&inside).unwrap();
        assert!(matches!(put(&root, "dir/victim", b"x"), Err(LocalError::InTheWay(_))));
        assert!(matches!(root.make_directory("dir/sub"), Err(LocalError::InTheWay(_))));
        assert_eq!(std::fs::read(outside.join("victim")).unwrap(), b"kept");
        put(&root, "file", b"new").unwrap();
        assert_eq!(std::fs::read(outside.join("victim")).unwrap(), b"new");
        assert_eq!(names(&outside), ["victim"]);
    }

    #[test]
    fn what_was_left_of_a_small_file_is_taken_over_by_one_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        // Left over by a killed command.
        std::fs::write(dir.path().join(part_name("a")), b"more than there is now").unwrap();
        put(&root, "a", b"one").unwrap();
        assert_eq!(names(dir.path()), ["a"]);
        assert_eq!(std::fs::read(dir.path().join("a")).unwrap(), b"one");
        let mut first = root.create("a", SeededRandom::shared(8).as_ref()).unwrap();
        first.file().write_all(b"two").unwrap();
        put(&root, "a", b"three").unwrap();
        assert_eq!(std::fs::read(dir.path().join("a")).unwrap(), b"three");
        first.publish().unwrap();
        assert_eq!(std::fs::read(dir.path().join("a")).unwrap(), b"two");
        assert_eq!(names(dir.path()), ["a"]);
    }

    #[test]
    fn a_plain_file_is_replaced_atomically_and_never_exposed() {
        use std::os::unix::fs::{MetadataExt, PermissionsExt};
        let dir = tempfile::tempdir().unwrap();
        let (root, path) = (LocalRoot::open(dir.path()).unwrap(), dir.path().join("a"));
        put(&root, "a", b"old").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can give a file away.
        let _ = std::os::unix::fs::chown(&path, Some(1), Some(2));
        let old = File::open(&path).unwrap();
        let mut part = root.create("a", SeededRandom::shared(8).as_ref()).unwrap();
        assert_eq!(part.file.metadata().unwrap().mode() & 0o077, 0);
        part.write_all(b"new").unwrap();
        part.publish().unwrap();
        let properties = |of: std::fs::Metadata| (of.mode(), of.uid(), of.gid());
        assert_eq!(properties(path.metadata().unwrap()), properties(old.metadata().unwrap()));
        assert_eq!(io::read_to_string(old).unwrap(), "old");
        assert_eq!(std::fs::read(path).unwrap(), b"new");
    }

    /// procfs files cannot be synced, which simulates a disk failure.
    #[test]
    fn what_does_not_reach_the_disk_gets_no_name() {
        let root = LocalRoot::open(Path::new("/proc/self")).unwrap();
        let file = File::options().write(true).open("/proc/self/comm").unwrap();
        let part = root.part(&Place::of(&root, "new").unwrap(), "comm".into(), file.into(), End::Kept);
        let Err(LocalError::Io(error)) = part.publish() else { panic!("it has its name") };
        assert_eq!(error.raw_os_error(), Some(Errno::INVAL.raw_os_error()));
    }

    #[test]
    fn a_large_file_is_gone_on_with_by_one_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        let random = SeededRandom::shared(9);
        drop(root.resume("a/large", random.as_ref()).unwrap());
        assert_eq!(names(&dir.path().join("a")), [""; 0], "nothing had come");
        let mut first = root.resume("a/large", random.as_ref()).unwrap();
        first.file().write_all(b"half").unwrap();
        let second = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(second.file.metadata().unwrap().len(), 0, "it has a file of its own");
        drop((first, second));
        assert_eq!(names(&dir.path().join("a")), [".large.hay-part"]);
        let again = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(again.file.metadata().unwrap().len(), 4);
        // `create`, used when the size is unknown, must not discard a partial large file.
        let most = CHUNK_BYTES_MAX as u64 + 1;
        again.file.set_len(most).unwrap();
        drop(again);
        drop(root.create("a/large", random.as_ref()).unwrap());
        let again = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(again.file.metadata().unwrap().len(), most);
        again.publish().unwrap();
        root.sync_names().unwrap();
        assert_eq!(names(&dir.path().join("a")), ["large"]);
        assert!(root.existing("a/large").is_some() && root.existing("a").is_none());
        assert!(part_name(&"x".repeat(255)).len() < 60 && part_name("x") == ".x.hay-part");
    }

    #[test]
    fn what_lies_in_wait_under_the_name_of_a_part_is_not_written_to() {
        let dir = tempfile::tempdir().unwrap();
        let (root, random) = (LocalRoot::open(dir.path()).unwrap(), SeededRandom::shared(10));
        let victim = dir.path().join("victim");
        std::fs::write(&victim, b"kept").unwrap();
        symlink(&victim, dir.path().join(part_name("soft"))).unwrap();
        std::fs::hard_link(&victim, dir.path().join(part_name("hard"))).unwrap();
        std::fs::create_dir(dir.path().join(part_name("dir"))).unwrap();
        for name in ["soft", "hard", "dir"] {
            let mut part = root.resume(name, random.as_ref()).unwrap();
            part.file().write_all(b"new").unwrap();
            part.publish().unwrap();
            assert_eq!(std::fs::read(dir.path().join(name)).unwrap(), b"new");
        }
        assert_eq!(std::fs::read(&victim).unwrap(), b"kept");
        // The temporary file is replaced while it is being written.
        let part = root.resume("moved", random.as_ref()).unwrap();
        std::fs::rename(&victim, dir.path().join(part_name("moved"))).unwrap();
        assert!(matches!(part.publish(), Err(LocalError::Moved(_))));
        assert_eq!(std::fs::read(dir.path().join(part_name("moved"))).unwrap(), b"kept");
    }

    #[test]
    fn a_directory_in_the_way_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        root.make_directory("a").unwrap();
        assert!(matches!(put(&root, "a", b""), Err(LocalError::IsDirectory)));
        put(&root, "f", b"").unwrap();
        assert!(matches!(put(&root, "f/g", b""), Err(LocalError::InTheWay(_))));
    }
}
