//! The whole state of a disk as a value: directory entries, files, and the unsynced changes to both.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::choices::mix;
use crate::file::{BLOCK_BYTES, File};
use crate::{Choices, error};

pub(crate) type FileId = u64;

/// A directory change that has not been synced. Each one survives a crash independently.
#[derive(Debug, Clone)]
enum Change {
    Created(OsString, FileId),
    Moved(OsString, OsString, FileId),
    Removed(OsString),
}

impl Change {
    fn is_in(&self, dir: &Path) -> bool {
        let (Self::Created(path, _) | Self::Moved(_, path, _) | Self::Removed(path)) = self;
        Path::new(path).parent() == Some(dir)
    }

    fn apply(self, names: &mut BTreeMap<OsString, FileId>) {
        match self {
            Self::Created(path, file) => drop(names.insert(path, file)),
            Self::Moved(from, to, file) => {
                // The old name may refer to another file by now.
                if names.get(&from) == Some(&file) {
                    names.remove(&from);
                }
                names.insert(to, file);
            }
            Self::Removed(path) => drop(names.remove(&path)),
        }
    }
}

/// The contents of a disk. Cheap to clone, because files are copy-on-write.
#[derive(Debug, Clone, Default)]
pub struct Image {
    dirs: BTreeSet<OsString>,
    names: BTreeMap<OsString, FileId>,
    durable: BTreeMap<OsString, FileId>,
    unsynced: Vec<Change>,
    files: BTreeMap<FileId, Arc<File>>,
    last_file_id: FileId,
}

impl Image {
    /// An image with only the root directory.
    pub(crate) fn empty() -> Self {
        let mut image = Self::default();
        image.create_dirs(Path::new("/"));
        image
    }

    /// Returns the image after a power loss, in which `choices` selects the unsynced changes that survive.
    pub fn after_power_loss(&self, choices: &mut Choices) -> Self {
        let mut remaining = self.clone();
        remaining.lose_power(choices);
        remaining
    }

    pub(crate) fn lose_power(&mut self, choices: &mut Choices) {
        for change in self.unsynced.drain(..) {
            if choices.flip() {
                change.apply(&mut self.durable);
            }
        }
        self.names = self.durable.clone();
        self.drop_unlinked();
        for file in self.files.values_mut().filter(|file| file.has_unsynced()) {
            Arc::make_mut(file).lose_power(choices);
        }
    }

    /// Drops files that have no name and cannot regain one in a crash. Call it only when no file is open.
    pub(crate) fn drop_unlinked(&mut self) {
        let changed = self.unsynced.iter().filter_map(|change| match change {
            Change::Created(_, file) | Change::Moved(_, _, file) => Some(file),
            Change::Removed(_) => None,
        });
        let linked: BTreeSet<FileId> =
            self.names.values().chain(self.durable.values()).chain(changed).copied().collect();
        self.files.retain(|file, _| linked.contains(file));
    }

    /// Whether a power loss could change anything.
    pub fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty() || self.files.values().any(|file| file.has_unsynced())
    }

    /// The paths of all files.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.names.keys().map(Path::new)
    }

    /// The length of a file, or 0 if it does not exist.
    pub fn len_of(&self, path: &Path) -> u64 {
        self.at(path).map_or(0, |file| file.len())
    }

    /// Permanently flips one bit of a file, on the medium and in the cache.
    pub fn flip_bit(&mut self, path: &Path, bit: u64) {
        let (byte, number) = ((bit / 8) as usize % BLOCK_BYTES, bit / 8 / BLOCK_BYTES as u64);
        self.corrupt(path, number, |block| {
            if let Some(byte) = block.get_mut(byte) {
                *byte ^= 1 << (bit % 8);
            }
        });
    }

    /// Permanently replaces a block of a file with a block from another location.
    pub fn misplace(&mut self, path: &Path, block: u64, other: &Path, other_block: u64) {
        let found = self.at(other).map_or([0; BLOCK_BYTES], |file| file.block(other_block));
        self.corrupt(path, block, |block| *block = found);
    }

    fn corrupt(&mut self, path: &Path, number: u64, corrupt: impl FnOnce(&mut [u8; BLOCK_BYTES])) {
        if let Some(file) = self.names.get(path.as_os_str()).and_then(|file| self.files.get_mut(file)) {
            Arc::make_mut(file).corrupt(number, corrupt);
        }
    }

    /// Whether the file has ever been permanently corrupted.
    pub fn is_corrupt(&self, path: &Path) -> bool {
        self.at(path).is_some_and(|file| file.is_corrupt)
    }

    /// A digest of all names and lengths, and of the contents of the files for which `includes_content`
    /// returns true.
    pub fn digest(&self, includes_content: impl Fn(&Path) -> bool) -> u64 {
        let mut digest = 0;
        for (path, file) in self.names.iter().filter_map(|(path, file)| Some((path, self.files.get(file)?))) {
            digest = extend_digest(digest, path.as_encoded_bytes());
            digest = mix(digest ^ file.len());
            if includes_content(Path::new(path)) {
                digest = file
                    .blocks()
                    .fold(digest, |digest, (number, block)| extend_digest(digest ^ number, block));
            }
        }
        digest
    }

    fn at(&self, path: &Path) -> Option<&File> {
        self.names.get(path.as_os_str()).and_then(|file| self.files.get(file)).map(|file| &**file)
    }

    pub(crate) fn find(&self, path: &Path) -> Option<FileId> {
        self.names.get(path.as_os_str()).copied()
    }

    /// Looks up a file by id. It may have been unlinked since it was opened.
    pub(crate) fn file(&self, file: FileId) -> io::Result<&File> {
        self.files.get(&file).map(|file| &**file).ok_or_else(error::not_found)
    }

    pub(crate) fn file_mut(&mut self, file: FileId) -> io::Result<&mut File> {
        self.files.get_mut(&file).map(Arc::make_mut).ok_or_else(error::not_found)
    }

    pub(crate) fn create_dirs(&mut self, path: &Path) {
        self.dirs.extend(path.ancestors().map(|dir| dir.as_os_str().to_owned()));
    }

    pub(crate) fn has_dir(&self, path: &Path) -> bool {
        self.dirs.contains(path.as_os_str())
    }

    pub(crate) fn create(&mut self, path: &Path) -> io::Result<FileId> {
        if self.names.contains_key(path.as_os_str()) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if !path.parent().is_some_and(|dir| self.has_dir(dir)) {
            return Err(error::not_found());
        }
        self.last_file_id += 1;
        self.files.insert(self.last_file_id, Arc::default());
        self.change(Change::Created(path.as_os_str().to_owned(), self.last_file_id));
        Ok(self.last_file_id)
    }

    pub(crate) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.find(from).ok_or_else(error::not_found)?;
        self.change(Change::Moved(from.as_os_str().to_owned(), to.as_os_str().to_owned(), file));
        Ok(())
    }

    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.find(path).ok_or_else(error::not_found)?;
        self.change(Change::Removed(path.as_os_str().to_owned()));
        Ok(())
    }

    fn change(&mut self, change: Change) {
        change.clone().apply(&mut self.names);
        self.unsynced.push(change);
    }

    pub(crate) fn sync_dir(&mut self, dir: &Path) -> io::Result<()> {
        if !self.has_dir(dir) {
            return Err(error::not_found());
        }
        let (synced, remaining) = std::mem::take(&mut self.unsynced).into_iter().partition(|c| c.is_in(dir));
        self.unsynced = remaining;
        let synced: Vec<Change> = synced;
        synced.into_iter().for_each(|change| change.apply(&mut self.durable));
        Ok(())
    }

    pub(crate) fn names_in(&self, dir: &Path) -> Vec<PathBuf> {
        let is_inside = |path: &&OsString| Path::new(path).parent() == Some(dir);
        let names = self.names.keys().chain(&self.dirs).filter(is_inside).filter_map(|path| name(path));
        names.collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn name(path: &OsStr) -> Option<PathBuf> {
    Path::new(path).file_name().map(PathBuf::from)
}

/// Extends `digest` with `bytes`.
pub(crate) fn extend_digest(digest: u64, bytes: &[u8]) -> u64 {
    bytes.chunks(8).fold(digest, |digest, piece| {
        let mut word = [0; 8];
        word.iter_mut().zip(piece).for_each(|(to, from)| *to = *from);
        mix(digest.rotate_left(7) ^ u64::from_le_bytes(word))
    })
}
