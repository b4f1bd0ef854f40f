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

use super::local_error::LocalError;
use super::overwrite::{self, Existing};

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
const PART_SUFFIX: &str = ".hay-part";

const DIRECTORY_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const PART_FLAGS: OFlags =
    OFlags::RDWR.union(OFlags::NOFOLLOW).union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
const NEW_PART_FLAGS: OFlags = PART_FLAGS.union(OFlags::CREATE).union(OFlags::EXCL);

impl LocalRoot {
    /// Opens an existing directory. It may be a symlink, because the user named it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let directory = Arc::new(open(path, DIRECTORY_FLAGS, Mode::empty())?);
        Ok(Self { directory, unsynced: Arc::default() })
    }

    /// Creates a directory and its missing parents.
    pub fn make_directory(&self, relative: &str) -> Result<(), LocalError> {
        self.open_or_create_directory(&local_segments(relative)?).map(drop)
    }

    /// Opens the directory at `segments`, creating missing ones on the way.
    fn open_or_create_directory(&self, segments: &[&str]) -> Result<Arc<OwnedFd>, LocalError> {
        let mut current = self.directory.clone();
        for segment in segments {
            let opened = openat(&current, *segment, DIRECTORY_FLAGS | OFlags::NOFOLLOW, Mode::empty());
            let opened = match opened {
                Err(Errno::NOENT) => {
                    match mkdirat(&current, *segment, Mode::from_raw_mode(0o777)) {
                        // A concurrent transfer may have just created it.
                        Ok(()) | Err(Errno::EXIST) => {}
                        Err(error) => return Err(LocalError::Io(error.into())),
                    }
                    openat(&current, *segment, DIRECTORY_FLAGS | OFlags::NOFOLLOW, Mode::empty())
                }
                other => other,
            };
            current = match opened {
                Ok(fd) => Arc::new(fd),
                Err(Errno::NOTDIR | Errno::LOOP) => {
                    return Err(LocalError::NotADirectory((*segment).to_owned()));
                }
                Err(error) => return Err(LocalError::Io(error.into())),
            };
        }
        Ok(current)
    }

    /// Creates an empty file that has a temporary name until it is published. The name is deterministic, so a
    /// file left by a killed command is reused. A partial large file is left alone, so that it can still be
    /// resumed. An existing FIFO or device is opened instead.
    pub fn create(&self, relative: &str, random: &dyn Random) -> Result<PartFile, LocalError> {
        let target = Target::resolve(self, relative)?;
        overwrite::check(&target.directory, &target.name)?;
        if target.existing == Existing::Special {
            let special = overwrite::open(&target.directory, &target.name)?;
            return Ok(self.part_file(&target, String::new(), special.into(), PartState::Direct));
        }
        let mut part = self.resume_at(&target, random)?;
        if part.file.metadata()?.len() > CHUNK_BYTES_MAX as u64 {
            return self.create_unique(&target, random);
        }
        if part.state == PartState::Resumable {
            part.state = PartState::Disposable;
        }
        part.file.set_len(0)?;
        Ok(part)
    }

    /// Creates an empty temporary file with a random name.
    fn create_unique(&self, target: &Target, random: &dyn Random) -> Result<PartFile, LocalError> {
        let unique_name = format!(".hay-{:016x}.part", random.u64());
        match target.open(&unique_name, NEW_PART_FLAGS) {
            Ok(fd) => Ok(self.part_file(target, unique_name, fd, PartState::Disposable)),
            // A file may be writable although its directory is not.
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS | Errno::NOENT)
                if target.existing == Existing::File =>
            {
                Ok(self.part_file(target, unique_name, unnamed_file(random)?.into(), PartState::Unnamed))
            }
            Err(error) => Err(LocalError::Io(error.into())),
        }
    }

    fn part_file(&self, target: &Target, part: String, fd: OwnedFd, state: PartState) -> PartFile {
        let Target { directory, parent, name, .. } = target.clone();
        PartFile {
            directory,
            temporary_name: part,
            final_name: name,
            file: File::from(fd),
            state,
            parent,
            unsynced: self.unsynced.clone(),
        }
    }

    /// Opens the resumable temporary file of a large download. Existing data is kept, and the file survives
    /// being dropped unfinished. It is locked, so a concurrent download gets a separate file.
    pub fn resume(&self, relative: &str, random: &dyn Random) -> Result<PartFile, LocalError> {
        self.resume_at(&Target::resolve(self, relative)?, random)
    }

    fn resume_at(&self, target: &Target, random: &dyn Random) -> Result<PartFile, LocalError> {
        let lock = |fd: &OwnedFd| flock(fd, FlockOperation::NonBlockingLockExclusive);
        let part = part_name(&target.name);
        // The creator owns the file unless another process locked it first. On file systems without locks, an
        // existing file is never reused.
        if let Ok(fd) = target.open(&part, NEW_PART_FLAGS)
            && lock(&fd) != Err(Errno::WOULDBLOCK)
            && is_only_link(&target.directory, &part, &fd)
        {
            return Ok(self.part_file(target, part, fd, PartState::Resumable));
        }
        let unique_part = self.create_unique(target, random)?;
        if let Ok(fd) = target.open(&part, PART_FLAGS)
            && lock(&fd).is_ok()
            && is_only_link(&target.directory, &part, &fd)
            && have_same_owner(&fd, &unique_part.file)
        {
            return Ok(self.part_file(target, part, fd, PartState::Resumable));
        }
        Ok(unique_part)
    }

    /// Marks the directory of an already existing file for syncing, since an interrupted command may not have
    /// synced it.
    pub fn mark_unsynced(&self, relative: &str) {
        let parent = relative.rsplit_once('/').map_or("", |(parent, _)| parent);
        self.unsynced.lock().insert(parent.to_owned());
    }

    /// Makes the names of all published files durable. Syncing once at the end is cheaper than once per file.
    /// Blocks.
    pub fn sync_directories(&self) -> Result<(), LocalError> {
        let mut directories = BTreeSet::new();
        for directory in std::mem::take(&mut *self.unsynced.lock()) {
            let ancestors = directory.match_indices('/').filter_map(|(slash, _)| directory.get(..slash));
            directories.extend(ancestors.map(str::to_owned));
            directories.extend([String::new(), directory]);
        }
        for directory in directories {
            let path = if directory.is_empty() { "." } else { &directory };
            let synced = openat(&self.directory, path, DIRECTORY_FLAGS, Mode::empty()).and_then(fsync);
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
        Target::resolve(self, relative).is_ok_and(|target| target.existing == Existing::Special)
    }

    /// Opens the destination for reading, if it is a regular file or a symlink to one.
    pub fn open_existing(&self, relative: &str) -> Option<File> {
        let segments = local_segments(relative).ok()?;
        let (name, parent) = segments.split_last()?;
        let mut current = self.directory.clone();
        for segment in parent {
            current =
                Arc::new(openat(&current, *segment, DIRECTORY_FLAGS | OFlags::NOFOLLOW, Mode::empty()).ok()?);
        }
        // Opening a FIFO or device has side effects.
        overwrite::examine(&current, name).ok().filter(|existing| *existing == Existing::File)?;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        openat(&current, *name, flags, Mode::empty()).ok().map(File::from)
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
struct Target {
    directory: Arc<OwnedFd>,
    /// The parent directory's path relative to the root.
    parent: String,
    name: String,
    existing: Existing,
}

impl Target {
    fn resolve(root: &LocalRoot, relative: &str) -> Result<Self, LocalError> {
        let segments = local_segments(relative)?;
        let (name, parent) = segments.split_last().ok_or(LocalError::UnsafeName)?;
        let directory = root.open_or_create_directory(parent)?;
        let existing = overwrite::examine(&directory, name)?;
        Ok(Self { directory, parent: parent.join("/"), name: (*name).to_owned(), existing })
    }

    fn open(&self, part: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        // The existing file may be private, and its mode is applied only at the end.
        let mode = if self.existing == Existing::Missing { 0o666 } else { 0o600 };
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
pub fn is_partial_download(name: &str) -> bool {
    name.starts_with('.')
        && (name.ends_with(PART_SUFFIX) || (name.starts_with(".hay-") && name.ends_with(".part")))
}

/// Returns a file's temporary name, using a hash if it would be too long.
fn part_name(name: &str) -> String {
    const NAME_BYTES_MAX: usize = 255;
    let part = format!(".{name}{PART_SUFFIX}");
    if part.len() <= NAME_BYTES_MAX {
        return part;
    }
    let hash = content_hash(name.as_bytes()).to_string();
    format!(".{hash:.32}{PART_SUFFIX}")
}

/// Whether `file` is a regular file whose only link is `name`. This prevents writing through a planted link,
/// or to a file that another command has just published.
fn is_only_link(directory: &OwnedFd, name: &str, file: impl AsFd) -> bool {
    let (Ok(by_handle), Ok(by_name)) = (fstat(file), statat(directory, name, AtFlags::SYMLINK_NOFOLLOW))
    else {
        return false;
    };
    let is_file = FileType::from_raw_mode(by_handle.st_mode) == FileType::RegularFile;
    is_file
        && by_handle.st_nlink == 1
        && (by_handle.st_dev, by_handle.st_ino) == (by_name.st_dev, by_name.st_ino)
}

/// Whether two files have the same owner. Another user's partial file is never resumed, because that user
/// could modify it after verification.
fn have_same_owner(one: impl AsFd, other: impl AsFd) -> bool {
    matches!((fstat(one), fstat(other)), (Ok(one), Ok(other)) if one.st_uid == other.st_uid)
}

/// The state of a temporary file, which decides what happens when it is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartState {
    /// It is deleted when dropped.
    Disposable,
    /// It is kept for resuming, unless it is empty.
    Resumable,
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
    temporary_name: String,
    final_name: String,
    file: File,
    state: PartState,
    parent: String,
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
        self.state == PartState::Direct
    }

    /// Fails if the destination exists and must not be overwritten.
    pub fn check_destination(&self) -> Result<(), LocalError> {
        overwrite::check(&self.directory, &self.final_name)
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
        if overwrite::examine(&self.directory, &self.final_name)? == Existing::Missing {
            return self.rename();
        }
        let old = overwrite::open(&self.directory, &self.final_name)?;
        if self.state != PartState::Unnamed
            && !overwrite::is_symlink(&self.directory, &self.final_name)
            && overwrite::prepare_rename(&self.file, &old)
        {
            match self.rename() {
                // The destination is a mount point, as a file shared with a container is.
                Err(LocalError::Io(error)) if error.kind() == io::ErrorKind::ResourceBusy => {}
                renamed => return renamed,
            }
        }
        overwrite::copy_into(&self.file, &old)?;
        self.state = PartState::Disposable;
        Ok(())
    }

    /// Renames the file to its final name. After a power loss, either the old or the new file is intact;
    /// [`LocalRoot::sync_directories`] ensures that it is the new one.
    fn rename(&mut self) -> Result<(), LocalError> {
        // Sync before renaming, so that an existing file is replaced only by a complete one. Some file
        // systems also report a full disk only now.
        if let Err(error) = self.file.sync_data() {
            // The unwritten data may still be in the page cache, where a retry would verify it as correct.
            self.state = PartState::Disposable;
            return Err(LocalError::Io(error));
        }
        if !is_only_link(&self.directory, &self.temporary_name, &self.file) {
            return Err(LocalError::Moved(self.temporary_name.clone()));
        }
        match renameat(&self.directory, &self.temporary_name, &self.directory, &self.final_name) {
            Ok(()) => self.state = PartState::Published,
            Err(Errno::ISDIR | Errno::EXIST | Errno::NOTEMPTY) => return Err(LocalError::IsDirectory),
            Err(error) => return Err(LocalError::Io(error.into())),
        }
        self.unsynced.lock().insert(std::mem::take(&mut self.parent));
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
        let should_remove =
            self.state == PartState::Disposable || (self.state == PartState::Resumable && is_empty());
        if should_remove && is_only_link(&self.directory, &self.temporary_name, &self.file) {
            // If this fails, the leftover file is recognisable by its name.
            let _ = unlinkat(&self.directory, &self.temporary_name, AtFlags::empty());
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
    fn files_are_published_atomically() {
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
    fn escaping_names_are_rejected() {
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
        assert!(matches!(put(&root, "dir/victim", b"x"), Err(LocalError::NotADirectory(_))));
        assert!(matches!(root.make_directory("dir/sub"), Err(LocalError::NotADirectory(_))));
        assert_eq!(std::fs::read(outside.join("victim")).unwrap(), b"kept");
        put(&root, "file", b"new").unwrap();
        assert_eq!(std::fs::read(outside.join("victim")).unwrap(), b"new");
        assert_eq!(names(&outside), ["victim"]);
    }

    #[test]
    fn leftover_part_file_is_reused_exclusively() {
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
    fn replacement_is_atomic_and_keeps_permissions() {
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
        let properties = |file: std::fs::Metadata| (file.mode(), file.uid(), file.gid());
        assert_eq!(properties(path.metadata().unwrap()), properties(old.metadata().unwrap()));
        assert_eq!(io::read_to_string(old).unwrap(), "old");
        assert_eq!(std::fs::read(path).unwrap(), b"new");
    }

    /// procfs files cannot be synced, which simulates a disk failure.
    #[test]
    fn failed_sync_prevents_publishing() {
        let root = LocalRoot::open(Path::new("/proc/self")).unwrap();
        let file = File::options().write(true).open("/proc/self/comm").unwrap();
        let part = root.part_file(
            &Target::resolve(&root, "new").unwrap(),
            "comm".into(),
            file.into(),
            PartState::Resumable,
        );
        let Err(LocalError::Io(error)) = part.publish() else { panic!("expected the sync to fail") };
        assert_eq!(error.raw_os_error(), Some(Errno::INVAL.raw_os_error()));
    }

    #[test]
    fn large_download_is_resumed_exclusively() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        let random = SeededRandom::shared(9);
        drop(root.resume("a/large", random.as_ref()).unwrap());
        assert_eq!(names(&dir.path().join("a")), [""; 0], "an empty partial file is removed");
        let mut first = root.resume("a/large", random.as_ref()).unwrap();
        first.file().write_all(b"half").unwrap();
        let second = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(second.file.metadata().unwrap().len(), 0, "a concurrent download gets a separate file");
        drop((first, second));
        assert_eq!(names(&dir.path().join("a")), [".large.hay-part"]);
        let resumed = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(resumed.file.metadata().unwrap().len(), 4);
        // `create`, used when the size is unknown, must not discard a partial large file.
        let large_len = CHUNK_BYTES_MAX as u64 + 1;
        resumed.file.set_len(large_len).unwrap();
        drop(resumed);
        drop(root.create("a/large", random.as_ref()).unwrap());
        let resumed = root.resume("a/large", random.as_ref()).unwrap();
        assert_eq!(resumed.file.metadata().unwrap().len(), large_len);
        resumed.publish().unwrap();
        root.sync_directories().unwrap();
        assert_eq!(names(&dir.path().join("a")), ["large"]);
        assert!(root.open_existing("a/large").is_some() && root.open_existing("a").is_none());
        assert!(part_name(&"x".repeat(255)).len() < 60 && part_name("x") == ".x.hay-part");
    }

    #[test]
    fn existing_link_at_part_name_is_not_written() {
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
    fn file_and_directory_conflicts_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let root = LocalRoot::open(dir.path()).unwrap();
        root.make_directory("a").unwrap();
        assert!(matches!(put(&root, "a", b""), Err(LocalError::IsDirectory)));
        put(&root, "f", b"").unwrap();
        assert!(matches!(put(&root, "f/g", b""), Err(LocalError::NotADirectory(_))));
    }
}
