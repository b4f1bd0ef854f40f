//! Writes downloaded files below one local directory. Each directory is opened relative to its parent without
//! following symlinks, so no stored name can escape. An existing file is overwritten as by `cp`, even through
//! a symlink; see [`overwrite`].
//!
//! Each file is written under a temporary name and synced before it is renamed into place, which costs about 0.5 ms on
//! an SSD. A power failure thus leaves the old or the new file, and a late write error is reported for the file that it
//! concerns. One final `syncfs` would also wait for other programs' writes.

mod remove;
mod rename;
mod symlink;

use std::collections::BTreeSet;
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use hay_common::hashing::content_hash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::random::Random;
use hay_transfer_types::Error;
use hay_transfer_types::attributes::FileAttributes;
use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, FileType, FlockOperation, Mode, OFlags, flock, fstat, fsync, mkdirat, open, openat, statat,
    unlinkat,
};
use rustix::io::Errno;

use self::rename::Placement;
use super::error::LocalError;
use super::overwrite::{self, Existing};
use super::sparse;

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

/// Opens the destination directory.
pub fn open_root(directory: &Path) -> Result<LocalRoot, Error> {
    LocalRoot::open(directory).map_err(|error| Error::local(format!("{}: {error}", directory.display())))
}

/// Syncs the directory entries of downloaded files, so that they survive a power loss.
pub async fn sync_directories(root: &LocalRoot, directory: &Path) -> Result<(), Error> {
    let root = root.clone();
    let synced = tokio::task::spawn_blocking(move || root.sync_directories()).await;
    let failed = |error: &dyn std::fmt::Display| Error::local(format!("{}: {error}", directory.display()));
    synced.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}

/// The directory that confines all writes. Cheap to clone.
#[derive(Clone)]
pub struct LocalRoot {
    directory: Arc<OwnedFd>,
    /// Directories with new entries that have not been synced yet.
    unsynced: Arc<Mutex<BTreeSet<String>>>,
    placement: Placement,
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
        Ok(Self { directory, unsynced: Arc::default(), placement: Placement::Overwrite })
    }

    /// Makes downloads replace an existing entry by a rename instead of overwriting it. Nothing is then
    /// written through a symlink or a hard link, which may lead out of the root.
    pub fn replacing(self) -> Self {
        Self { placement: Placement::Replace, ..self }
    }

    /// Makes downloads fail instead of replacing anything. This is for a name that the target did not have, so that
    /// no download replaces another, whatever names the disk treats as equal.
    pub fn creating(self) -> Self {
        Self { placement: Placement::Create, ..self }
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
                        Err(error) => return Err(LocalError::of_name(segment, error)),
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
                Err(error) => return Err(LocalError::of_name(segment, error)),
            };
        }
        Ok(current)
    }

    /// Creates an empty file that has a temporary name until it is published. The name is deterministic, so a
    /// file left by a killed command is reused. A partial large file is left alone, so that it can still be
    /// resumed. An existing FIFO or device is opened instead.
    pub fn create(&self, relative: &str, random: &dyn Random) -> Result<PartFile, LocalError> {
        let target = Target::resolve(self, relative)?;
        if self.placement.overwrites() {
            overwrite::check(&target.directory, &target.name)?;
        }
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
            Ok(fd) => {
                // The lock only tells `hay sync --delete` that the file is in use.
                let _ = flock(&fd, FlockOperation::NonBlockingLockExclusive);
                Ok(self.part_file(target, unique_name, fd, PartState::Disposable))
            }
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
            placement: self.placement,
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
        // On macOS, `fsync` leaves data in the drive's cache. Not every file system can flush that.
        #[cfg(target_os = "macos")]
        let _ = rustix::fs::fcntl_fullfsync(&self.directory);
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
        let mut flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        flags.set(OFlags::NOFOLLOW, !self.placement.overwrites());
        openat(&current, *name, flags, Mode::empty()).ok().map(File::from)
    }

    /// Whether an entry exists at a stored path. A final symlink is not followed.
    pub fn exists(&self, relative: &str) -> Result<bool, LocalError> {
        let segments = local_segments(relative)?;
        let path = segments.join("/");
        match statat(&self.directory, &path, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(_) => Ok(true),
            // A name that the disk refuses is reported when it is written.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::INVAL | Errno::ILSEQ | Errno::NAMETOOLONG) => Ok(false),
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
        let existing = if root.placement.overwrites() {
            overwrite::examine(&directory, name)?
        } else {
            Existing::Missing
        };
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
    placement: Placement,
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

    /// Makes the file private if it will get a stored mode, which is applied only after it is published.
    pub fn protect(&self, attributes: FileAttributes) -> io::Result<()> {
        if attributes.mode.is_none() || self.is_direct() {
            return Ok(());
        }
        self.file.set_permissions(Permissions::from_mode(0o600))
    }

    /// Fails if the destination exists and must not be overwritten.
    pub fn check_destination(&self) -> Result<(), LocalError> {
        if self.placement.overwrites() { overwrite::check(&self.directory, &self.final_name) } else { Ok(()) }
    }

    /// Moves the contents to the destination, by a rename if that preserves an existing file's properties and
    /// otherwise by a copy. Blocks.
    pub fn publish(mut self) -> Result<(), LocalError> {
        if self.is_direct() {
            // A block device reports write errors only now. Other special files cannot be synced.
            return match fsync(&self.file) {
                Ok(()) | Err(Errno::INVAL | Errno::ROFS) => Ok(()),
                Err(Errno::NOTSUP | Errno::NODEV) if cfg!(target_os = "macos") => Ok(()),
                Err(error) => Err(LocalError::Io(error.into())),
            };
        }
        if !self.placement.overwrites()
            || overwrite::examine(&self.directory, &self.final_name)? == Existing::Missing
        {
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
        let renamed = self.placement.rename(&self.directory, &self.temporary_name, &self.final_name);
        if matches!(renamed, Err(LocalError::RefusedName { .. } | LocalError::Appeared)) {
            // Resuming would end in the same way.
            self.state = PartState::Disposable;
        }
        renamed?;
        self.state = PartState::Published;
        self.unsynced.lock().insert(std::mem::take(&mut self.parent));
        Ok(())
    }
}

impl Write for PartFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_direct() {
            return sparse::append(&self.file, bytes).map(|()| bytes.len());
        }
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
mod tests;
