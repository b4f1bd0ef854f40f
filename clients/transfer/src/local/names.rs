//! Gives each local entry to at most one stored name of a download.
//!
//! A disk may treat different names as equal: by case, Unicode form or trailing dots. [`resemblance`] finds the
//! names that could be equal, and the disk decides whether they are. Inode numbers cannot tell, because some file
//! systems give each spelling its own. An equality that is not foreseen here, such as that of a DOS short name,
//! is caught when the file is published; see [`LocalRoot::creating`](super::root::LocalRoot::creating).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};

use hay_transfer_types::{Error, ErrorKind};
use tempfile::TempDir;
use unicode_normalization::UnicodeNormalization;

/// What the disk had under a stored name before the download.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Claim {
    New,
    Existing,
    /// An entry that its directory lists under this other spelling.
    Alias(String),
}

/// The names that one download has claimed. Paths are relative to its target, and must come in the order of a
/// recursive listing, because only the directories above the latest one are remembered. All methods block.
pub struct LocalNames {
    root: PathBuf,
    lookup: Lookup,
    /// Outermost first.
    open: Vec<Directory>,
    /// The latest directory that was refused, and the error for its contents.
    refused: Option<(String, Error)>,
}

impl LocalNames {
    /// `root` need not exist.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), lookup: Lookup::Probing, open: Vec::new(), refused: None }
    }

    /// Never writes to the disk, and so finds only the collisions at entries that exist.
    pub fn read_only(root: &Path) -> Self {
        Self { lookup: Lookup::ReadOnly, ..Self::new(root) }
    }

    /// Reserves the local entry of a file, or of a directory if `relative` ends in a slash.
    ///
    /// # Errors
    /// Fails if another name has that entry, or that of a directory above it.
    pub fn claim(&mut self, relative: &str) -> Result<Claim, Error> {
        if let Some((directory, error)) = &self.refused
            && relative.starts_with(directory)
        {
            return Err(error.clone());
        }
        let (parent, name) = split(relative);
        let lookup = self.lookup;
        self.enter(parent).claim(name, lookup).map_err(|owner| self.collide(relative, &owner))
    }

    /// Gives up the latest claim, which was an alias of `listed`, because the download has that very name too.
    pub fn cede(&mut self, relative: &str, listed: &str) -> Error {
        self.enter(split(relative).0).slots.insert(slot(listed), Slot::Free);
        self.collide(relative, listed)
    }

    /// The other spelling under which the disk lists `relative`, if any. Claims nothing.
    pub fn alias(&mut self, relative: &str) -> Option<String> {
        let (parent, name) = split(relative);
        let lookup = self.lookup;
        self.enter(parent).find(name, lookup).map(|(found, _)| found).filter(|found| found != name)
    }

    /// Whether renaming `listed` to its alias `relative` would change nothing, because the disk chooses the spelling.
    pub fn is_spelled_by_disk(&mut self, relative: &str, listed: &str) -> bool {
        let (parent, name) = split(relative);
        if self.lookup == Lookup::ReadOnly {
            return false;
        }
        let spelled = self.enter(parent).probe(name).and_then(|probe| list(probe.path()));
        spelled.is_ok_and(|names| names.contains_key(&slot(listed)))
    }

    fn collide(&mut self, relative: &str, owner: &str) -> Error {
        let name = split(relative).1;
        let cause =
            format!("this disk treats {name:?} and {owner:?} as one name; rename or remove one of them");
        let error = Error::new(ErrorKind::Conflict, format!("{cause}, or use another disk"));
        if relative.ends_with('/') {
            self.refused = Some((relative.to_owned(), error.clone()));
        }
        error
    }

    /// Returns the directory `relative`, which is empty or ends in a slash.
    fn enter(&mut self, relative: &str) -> &mut Directory {
        self.open.retain(|directory| relative.starts_with(&directory.relative));
        let directory = match self.open.pop_if(|directory| directory.relative == relative) {
            Some(directory) => directory,
            None if relative.is_empty() => Directory::root(&self.root),
            None => self.enter(split(relative).0).child(relative),
        };
        self.open.push_mut(directory)
    }
}

/// Splits a path into its parent, which is empty or ends in a slash, and its name.
pub fn split(relative: &str) -> (&str, &str) {
    let path = relative.strip_suffix('/').unwrap_or(relative);
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

/// How the disk is asked whether two names are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Probing,
    ReadOnly,
}

/// The state of one name in a directory.
#[derive(Debug, Clone)]
enum Slot {
    /// It was listed, and is not claimed.
    Free,
    /// It was listed, and this stored name has claimed it.
    Claimed(Box<str>),
    /// It was not listed, and the download creates it.
    New,
}

/// Names by their [`resemblance`].
type Slots = BTreeMap<(u64, Box<str>), Slot>;

fn slot(name: &str) -> (u64, Box<str>) {
    (resemblance(name), name.into())
}

struct Directory {
    relative: String,
    /// The directory itself, or the nearest one above it if it is missing.
    path: PathBuf,
    state: State,
    slots: Slots,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Listed,
    Missing,
    Unreadable,
}

impl Directory {
    fn root(path: &Path) -> Self {
        if path.is_dir() {
            return Self::read("", path.to_owned());
        }
        let nearest = path.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
        Self::empty("", nearest.to_owned(), State::Missing)
    }

    fn child(&self, relative: &str) -> Self {
        let name = split(relative).1;
        let path = self.path.join(name);
        let state = match self.state {
            State::Listed if matches!(name, "" | "." | "..") => State::Missing,
            State::Listed => match path.symlink_metadata() {
                Ok(metadata) if metadata.is_dir() => return Self::read(relative, path),
                Err(error) if error.kind() != io::ErrorKind::NotFound => State::Unreadable,
                _ => State::Missing,
            },
            state => state,
        };
        Self::empty(relative, self.path.clone(), state)
    }

    fn read(relative: &str, path: PathBuf) -> Self {
        match list(&path) {
            Ok(slots) => Self { slots, ..Self::empty(relative, path, State::Listed) },
            Err(_) => Self::empty(relative, path, State::Unreadable),
        }
    }

    fn empty(relative: &str, path: PathBuf, state: State) -> Self {
        Self { relative: relative.to_owned(), path, state, slots: Slots::new() }
    }

    /// The error is the name that has claimed the entry.
    fn claim(&mut self, name: &str, lookup: Lookup) -> Result<Claim, String> {
        let (found, state) = self.find(name, lookup).unwrap_or_else(|| (name.to_owned(), Slot::New));
        match state {
            Slot::New if found != name => Err(found),
            Slot::New => {
                self.slots.insert(slot(name), Slot::New);
                Ok(if self.state == State::Unreadable { Claim::Existing } else { Claim::New })
            }
            Slot::Claimed(owner) if *owner != *name => Err(owner.into()),
            Slot::Free | Slot::Claimed(_) => {
                self.slots.insert(slot(&found), Slot::Claimed(name.into()));
                Ok(if found == name { Claim::Existing } else { Claim::Alias(found) })
            }
        }
    }

    /// The listed or claimed name that the disk treats as equal to `name`.
    fn find(&self, name: &str, lookup: Lookup) -> Option<(String, Slot)> {
        let wanted = slot(name);
        if let Some(state) = self.slots.get(&wanted) {
            return Some((name.to_owned(), state.clone()));
        }
        let similar = self.slots.range((wanted.0, Box::<str>::default())..);
        let similar: Vec<_> = similar.take_while(|(key, _)| key.0 == wanted.0).collect();
        let exists = |directory: &Path, name: &str| directory.join(name).symlink_metadata().is_ok();
        let (key, state) = match similar.as_slice() {
            [] => return None,
            [only @ (_, Slot::Free | Slot::Claimed(_))] => exists(&self.path, name).then_some(*only)?,
            _ if lookup == Lookup::ReadOnly => {
                let listed = similar.iter().find(|(_, state)| !matches!(state, Slot::New))?;
                exists(&self.path, name).then_some(*listed)?
            }
            _ => {
                // If the probe cannot be written, neither can the download, which reports the cause.
                let probe = self.probe(name).ok()?;
                *similar.iter().find(|(key, _)| exists(probe.path(), &key.1))?
            }
        };
        Some((key.1.to_string(), state.clone()))
    }

    /// Creates a temporary directory with one empty file. It inherits this directory's rules for names.
    fn probe(&self, name: &str) -> io::Result<TempDir> {
        let probe = tempfile::Builder::new().prefix(".hay-").suffix(".part").tempdir_in(&self.path)?;
        File::create_new(probe.path().join(name))?;
        Ok(probe)
    }
}

fn list(directory: &Path) -> io::Result<Slots> {
    let mut slots = Slots::new();
    for entry in fs::read_dir(directory)? {
        if let Some(name) = entry?.file_name().to_str() {
            slots.insert(slot(name), Slot::Free);
        }
    }
    Ok(slots)
}

/// A hash that is equal for all names that a known file system treats as equal.
fn resemblance(name: &str) -> u64 {
    // HFS+ and ext4 skip these invisible characters.
    let is_ignored = |letter: &char| {
        matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
            || matches!(letter, '\u{fe00}'..='\u{fe0f}' | '\u{feff}')
    };
    let letters = name.trim_end_matches(['.', ' ']).nfkd().filter(|letter| !is_ignored(letter));
    let mut hasher = DefaultHasher::new();
    // Both conversions together map ẞ, ß and ss to one form, and likewise the two small sigmas.
    for letter in letters.flat_map(char::to_lowercase).flat_map(char::to_uppercase) {
        letter.hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_some_disk_confuses_resemble_each_other() {
        for (one, other) in
            [("a.jpg", "A.JPG"), ("é", "E\u{301}"), ("ß", "SS"), ("a", "a. ."), ("ab", "a\u{200d}b")]
        {
            assert_eq!(resemblance(one), resemblance(other), "{one} {other}");
        }
        assert_ne!(resemblance("e"), resemblance("é"));
    }
}
