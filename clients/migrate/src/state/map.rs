//! A bucket's version map: one line of JSON for each key, in the order of a listing.
//!
//! A pass reads `BUCKET.jsonl`, writes `BUCKET.next`, and renames that at its end. Before it changes a batch of
//! keys, it saves their mappings, with the intended copies, as `BUCKET.batch`. After a crash, the map is therefore
//! `next`, then the later keys of `batch`, then the later keys of the old map.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};

use super::{at, ignore_missing, sync_parent};
use crate::error::Result;
use crate::version::{History, Mapping};

type Line = History<Mapping>;

pub(crate) struct MapReader {
    path: PathBuf,
    file: Option<BufReader<File>>,
    next: Option<Line>,
}

impl MapReader {
    /// Opens a map, after merging what an interrupted pass has left. A missing map is empty.
    pub fn open(path: &Path) -> Result<Self> {
        recover(path).map_err(at(path))?;
        let mut reader = Self { path: path.to_owned(), file: open(path).map_err(at(path))?, next: None };
        reader.next()?;
        Ok(reader)
    }

    pub fn peek(&self) -> Option<&str> {
        self.next.as_ref().map(|line| line.key.as_str())
    }

    fn next(&mut self) -> Result<Option<Line>> {
        let following = self.file.as_mut().map_or(Ok(None), read_line).map_err(at(&self.path))?;
        Ok(std::mem::replace(&mut self.next, following))
    }

    /// Returns the mappings of `key`, if that is the next key.
    pub fn take(&mut self, key: &str) -> Result<Vec<Mapping>> {
        let line = if self.peek() == Some(key) { self.next()? } else { None };
        Ok(line.map(|line| line.versions).unwrap_or_default())
    }
}

pub(crate) struct MapWriter {
    path: PathBuf,
    file: BufWriter<File>,
}

impl MapWriter {
    /// Starts the successor of a map.
    pub fn replacing(old: &MapReader) -> Result<Self> {
        let file = File::create(old.path.with_extension("next")).map_err(at(&old.path))?;
        Ok(Self { path: old.path.clone(), file: BufWriter::new(file) })
    }

    /// Makes the appended lines durable, and then those of the next batch.
    pub fn save_batch(&mut self, lines: &[Line]) -> Result<()> {
        sync(&mut self.file).map_err(at(&self.path))?;
        let path = self.path.with_extension("batch");
        replace(&path, |file| lines.iter().try_for_each(|line| write_line(file, line))).map_err(at(&path))
    }

    pub fn append(&mut self, line: &Line) -> Result<()> {
        write_line(&mut self.file, line).map_err(at(&self.path))
    }

    pub fn finish(mut self) -> Result<()> {
        let path = &self.path;
        sync(&mut self.file).map_err(at(path))?;
        ignore_missing(fs::remove_file(path.with_extension("batch"))).map_err(at(path))?;
        fs::rename(path.with_extension("next"), path).and_then(|()| sync_parent(path)).map_err(at(path))
    }
}

fn recover(path: &Path) -> io::Result<()> {
    let next = path.with_extension("next");
    let batch = path.with_extension("batch");
    if !next.try_exists()? {
        return Ok(());
    }
    replace(path, |merged| {
        let mut last_key = String::new();
        for part in [&next, &batch, path] {
            let Some(mut file) = open(part)? else { continue };
            loop {
                match read_line(&mut file) {
                    Ok(Some(line)) if line.key > last_key => {
                        write_line(merged, &line)?;
                        last_key = line.key;
                    }
                    Ok(Some(_)) => {}
                    Ok(None) => break,
                    // Only this file can have a torn tail.
                    Err(error) if part == next && error.kind() == io::ErrorKind::InvalidData => break,
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    })?;
    ignore_missing(fs::remove_file(batch))?;
    fs::remove_file(next)
}

fn open(path: &Path) -> io::Result<Option<BufReader<File>>> {
    path.try_exists()?.then(|| File::open(path).map(BufReader::new)).transpose()
}

fn read_line(file: &mut BufReader<File>) -> io::Result<Option<Line>> {
    let mut text = Vec::new();
    if file.read_until(b'\n', &mut text)? == 0 {
        return Ok(None);
    }
    serde_json::from_slice(&text).map(Some).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn write_line(file: &mut BufWriter<File>, line: &Line) -> io::Result<()> {
    if line.versions.is_empty() {
        return Ok(());
    }
    serde_json::to_writer(&mut *file, line)?;
    file.write_all(b"\n")
}

fn sync(file: &mut BufWriter<File>) -> io::Result<()> {
    file.flush()?;
    file.get_ref().sync_all()
}

/// Replaces a file atomically and durably.
fn replace(path: &Path, write: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = BufWriter::new(File::create(&temporary)?);
    write(&mut file)?;
    sync(&mut file)?;
    fs::rename(temporary, path)?;
    sync_parent(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::Version;

    fn line(key: &str, id: &str) -> Line {
        let source = Version { id: id.to_owned(), modified_ms: 1, size: 0, etag: None };
        Line { key: key.to_owned(), versions: vec![Mapping { source, target: None }] }
    }

    #[test]
    fn a_torn_pass_keeps_results_intents_and_unvisited_keys() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my.bucket.jsonl");
        let mut writer = MapWriter::replacing(&MapReader::open(&path).unwrap()).unwrap();
        for key in ["a", "c", "d"] {
            writer.append(&line(key, "old")).unwrap();
        }
        writer.finish().unwrap();

        let mut writer = MapWriter::replacing(&MapReader::open(&path).unwrap()).unwrap();
        writer.save_batch(&["a", "b", "c"].map(|key| line(key, "intent"))).unwrap();
        writer.append(&line("a", "result")).unwrap();
        writer.file.write_all(b"{\"key\":\"b\",\"ver").unwrap();
        drop(writer);

        let mut reader = MapReader::open(&path).unwrap();
        let found: Vec<_> = std::iter::from_fn(|| reader.next().unwrap()).collect();
        assert_eq!(found, [line("a", "result"), line("b", "intent"), line("c", "intent"), line("d", "old")]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
