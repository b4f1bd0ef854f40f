//! Overwrites an existing local file with the result that `cp` gives: the file keeps its mode, owner,
//! extended attributes and hard links, a symlink is followed, and a file without write permission is refused.
//!
//! A rename is atomic, so it is preferred wherever it gives that result. Otherwise the bytes are copied.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, fchown};

use parking_lot::Mutex;
use rustix::fs::{
    Access, AtFlags, FileType, Mode, OFlags, Stat, accessat, fgetxattr, flistxattr, fstat, openat, statat,
};
use rustix::io::Errno;

use super::error::LocalError;
use super::sparse;
use crate::limits::EXTENDED_ATTRIBUTE_BYTES_MAX;

/// What a destination name refers to, with symlinks followed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    Missing,
    File,
    /// A FIFO, device or socket.
    Special,
}

/// Examines the destination `name`.
///
/// # Errors
/// Fails if it is a directory or a dangling symlink.
pub fn examine(directory: &OwnedFd, name: &str) -> Result<Existing, LocalError> {
    match statat(directory, name, AtFlags::empty()).map(|stat| FileType::from_raw_mode(stat.st_mode)) {
        Ok(FileType::RegularFile) => Ok(Existing::File),
        Ok(FileType::Directory) => Err(LocalError::IsDirectory),
        Ok(_) => Ok(Existing::Special),
        Err(Errno::NOENT) if is_symlink(directory, name) => Err(LocalError::Dangling),
        Err(Errno::NOENT) => Ok(Existing::Missing),
        Err(error) => Err(LocalError::of_name(name, error)),
    }
}

/// Fails if the destination exists and must not be overwritten. This saves a download that [`open`] would
/// reject.
pub fn check(directory: &OwnedFd, name: &str) -> Result<(), LocalError> {
    examine(directory, name)?;
    if statat(directory, name, AtFlags::empty()).is_ok_and(|stat| is_stdout(&stat)) {
        return Err(LocalError::IsStdout);
    }
    match accessat(directory, name, Access::WRITE_OK, AtFlags::empty()) {
        Err(Errno::ACCESS) => Err(LocalError::ReadOnly),
        _ => Ok(()),
    }
}

/// Whether `stat` describes the file or pipe that is this process's stdout, by whatever name. A device does
/// not count: stdout is often `/dev/null` by coincidence, and no data is read back from one.
pub fn is_stdout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) != FileType::CharacterDevice
        && fstat(io::stdout()).is_ok_and(|out| (out.st_dev, out.st_ino) == (stat.st_dev, stat.st_ino))
}

/// Opens an existing destination for writing, without truncating it. For a FIFO, waits for a reader.
pub fn open(directory: &OwnedFd, name: &str) -> io::Result<File> {
    Ok(openat(directory, name, OFlags::WRONLY | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?.into())
}

pub fn is_symlink(directory: &OwnedFd, name: &str) -> bool {
    statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)
        .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Symlink)
}

/// Gives `new` the owner and mode of `old`. Returns whether renaming `new` over `old` would then change only
/// the contents.
pub fn prepare_rename(new: &File, old: &File) -> bool {
    // Only Linux lists an access control list among the extended attributes. Elsewhere a rename could drop one.
    if !cfg!(target_os = "linux") {
        return false;
    }
    let (Ok(current), Ok(wanted)) = (new.metadata(), old.metadata()) else { return false };
    // The kernel decides whether the set-user-ID and set-group-ID bits survive a write.
    if wanted.nlink() != 1 || wanted.mode() & 0o6000 != 0 {
        return false;
    }
    let (uid, gid) = (wanted.uid(), wanted.gid());
    ((current.uid(), current.gid()) == (uid, gid) || fchown(new, Some(uid), Some(gid)).is_ok())
        && new.set_permissions(wanted.permissions()).is_ok()
        && matches!((attributes(new), attributes(old)), (Ok(new), Ok(old)) if new == old)
}

/// Reads a file's extended attributes, which include its access control list.
fn attributes(file: &File) -> rustix::io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut names = vec![0; EXTENDED_ATTRIBUTE_BYTES_MAX];
    let length = match flistxattr(file, &mut names) {
        Err(Errno::NOTSUP) => 0,
        result => result?,
    };
    names.truncate(length);
    let read = |name: &[u8]| {
        let mut value = vec![0; EXTENDED_ATTRIBUTE_BYTES_MAX];
        let length = fgetxattr(file, name, &mut value)?;
        value.truncate(length);
        Ok((name.to_vec(), value))
    };
    names.split(|byte| *byte == 0).filter(|name| !name.is_empty()).map(read).collect()
}

/// Replaces the contents of `old` with those of `new`, and syncs them. A hole that both have stays one. Blocks.
pub fn copy_into(new: &File, old: &File) -> io::Result<()> {
    // Two names of one download may be links to the same file, whose writes must not interleave.
    static COPYING: Mutex<()> = Mutex::new(());
    let _exclusive = COPYING.lock();
    let length = new.metadata()?.len();
    let ranges = sparse::data_ranges(&[new, old], length)?;
    // Reserve the space first, so that a full disk leaves the old contents intact.
    reserve(old, &ranges)?;
    let copied = ranges.iter().try_for_each(|range| copy_range(new, old, range));
    let copied = copied.and_then(|()| old.set_len(length)).and_then(|()| old.sync_data());
    copied.map_err(|error| {
        io::Error::new(error.kind(), format!("{error}; the file is partly overwritten, so download it again"))
    })
}

fn copy_range(mut from: &File, mut to: &File, range: &Range<u64>) -> io::Result<()> {
    from.seek(SeekFrom::Start(range.start))?;
    to.seek(SeekFrom::Start(range.start))?;
    io::copy(&mut from.take(range.end - range.start), &mut to).map(drop)
}

/// Reserves space for `ranges` without changing the file. Fails only if there is none.
#[cfg(target_os = "linux")]
fn reserve(file: &File, ranges: &[Range<u64>]) -> io::Result<()> {
    let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
    for range in ranges {
        let reserved = rustix::fs::fallocate(file, flags, range.start, range.end - range.start);
        if let Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) = reserved {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Other systems cannot reserve space without changing the file's size, so this only compares it with the free space.
/// A copy-on-write file system, such as APFS, may need it for the overwritten bytes too.
#[cfg(not(target_os = "linux"))]
fn reserve(file: &File, ranges: &[Range<u64>]) -> io::Result<()> {
    let length: u64 = ranges.iter().map(|range| range.end - range.start).sum();
    match rustix::fs::fstatvfs(file) {
        // Some network file systems report no size.
        Ok(disk) if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < length => {
            Err(Errno::NOSPC.into())
        }
        _ => Ok(()),
    }
}
