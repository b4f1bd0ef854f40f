//! Sorts a listing on disk. SeaweedFS, for one, lists directory by directory, and so `a/b` before `a.txt`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Lines, Seek, Write};
use std::path::{Path, PathBuf};

use super::page::Item;
use crate::error::{Error, Result};
use crate::limits::SORT_FILES_MAX;

type SortedFile = Lines<BufReader<File>>;

/// A merge sort by key that keeps the order of each key's items.
pub(super) struct Sorter {
    directory: PathBuf,
    /// The next item of each sorted file, by its key and the file's number.
    heads: BTreeMap<(String, usize), (Item, SortedFile)>,
}

impl Sorter {
    /// Its files have no names, so a crash leaves nothing in `directory`.
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), heads: BTreeMap::new() }
    }

    /// Must not follow [`Sorter::next`].
    pub fn add(&mut self, mut items: Vec<Item>) -> Result<()> {
        if self.heads.len() == SORT_FILES_MAX {
            let mut full = std::mem::replace(self, Self::new(&self.directory));
            self.add_file(std::iter::from_fn(|| full.pop().transpose()))
                .map_err(|cause| self.error(cause))?;
        }
        items.sort_by(|first, second| first.key.cmp(&second.key));
        self.add_file(items.into_iter().map(Ok)).map_err(|cause| self.error(cause))
    }

    pub fn next(&mut self) -> Result<Option<Item>> {
        self.pop().map_err(|cause| self.error(cause))
    }

    fn add_file(&mut self, sorted: impl Iterator<Item = io::Result<Item>>) -> io::Result<()> {
        let mut file = BufWriter::new(tempfile::tempfile_in(&self.directory)?);
        for item in sorted {
            serde_json::to_writer(&mut file, &item?)?;
            file.write_all(b"\n")?;
        }
        file.rewind()?;
        self.advance(self.heads.len(), BufReader::new(file.into_inner()?).lines())
    }

    fn pop(&mut self) -> io::Result<Option<Item>> {
        let Some(((_, number), (item, lines))) = self.heads.pop_first() else { return Ok(None) };
        self.advance(number, lines)?;
        Ok(Some(item))
    }

    fn advance(&mut self, number: usize, mut lines: SortedFile) -> io::Result<()> {
        if let Some(line) = lines.next() {
            let item: Item = serde_json::from_str(&line?)?;
            self.heads.insert((item.key.clone(), number), (item, lines));
        }
        Ok(())
    }

    fn error(&self, cause: io::Error) -> Error {
        Error::State { path: self.directory.clone(), cause }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Version;

    #[test]
    fn the_sort_is_stable_and_keeps_few_files_open() {
        let item = |number: usize| Item {
            key: format!("key\n{}", number * 7 % 13),
            version: Version { id: number.to_string(), modified_ms: 0, size: 0, etag: None },
            is_latest: false,
        };
        let mut items: Vec<_> = (0..7 * SORT_FILES_MAX).map(item).collect();
        let mut sorter = Sorter::new(&std::env::temp_dir());
        for chunk in items.chunks(3) {
            sorter.add(chunk.to_vec()).unwrap();
            assert!(sorter.heads.len() <= SORT_FILES_MAX);
        }
        items.sort_by_key(|item| item.key.clone());
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| sorter.next().unwrap())), items);
    }
}
