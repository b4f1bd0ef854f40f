//! A local record of the rows in a move's target, so that differences are found without reading the target.
//!
//! ```text
//! mirror.rows  a rows file. The first row has an empty key, and holds a random id and the target's label.
//!              Every other value begins with a byte: 0 unchanged, 1 to be written, 2 to be deleted.
//! progress     that id, and the number of rows (u64, big-endian) up to which the target has all changes
//! ```
//!
//! A change is in the file before it is sent. The target may or may not have those beyond `progress`, so the next
//! comparison keeps them as changes, even if the source has since returned to the old value.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::PathBuf;

use hay_common::disk::atomic_publish;

use crate::server::FilerDeps;
use crate::store::{EngineError, RowSink, RowsReader, RowsWriter};

const ROWS: &str = "mirror.rows";
const PROGRESS: &str = "progress";
const UNCHANGED: u8 = 0;
const WRITE: u8 = 1;
const DELETE: u8 = 2;

/// Passes rows to a sink in key order.
pub(super) type Scan<'s> = dyn FnMut(&mut RowSink<'_>) -> Result<(), EngineError> + 's;

pub(super) struct Mirror {
    pub dir: PathBuf,
    /// Identifies the move and its target.
    pub label: String,
    pub deps: FilerDeps,
}

pub(super) struct Entry<'r> {
    pub key: &'r [u8],
    pub value: Option<&'r [u8]>,
    /// Whether the target is known to have `value`.
    pub is_settled: bool,
}

pub(super) struct Cursor {
    reader: RowsReader,
    id: [u8; 16],
    pub position: u64,
    settled: u64,
}

impl Cursor {
    pub fn peek(&mut self) -> Result<Option<Entry<'_>>, EngineError> {
        let Some((key, value)) = self.reader.peek()? else { return Ok(None) };
        let (&tag, value) = value.split_first().ok_or("a row of the move's mirror is empty")?;
        let is_settled = tag == UNCHANGED || self.position < self.settled;
        Ok(Some(Entry { key, value: (tag != DELETE).then_some(value), is_settled }))
    }

    pub fn advance(&mut self) {
        self.reader.advance();
        self.position += 1;
    }

    /// Deletes the rows before `end`, or all remaining ones.
    fn delete_before(&mut self, end: Option<&[u8]>, to: &mut Writer) -> Result<(), EngineError> {
        while let Some(entry) = self.peek()?
            && end.is_none_or(|end| entry.key < end)
        {
            if entry.value.is_some() || !entry.is_settled {
                to.push(entry.key, &[DELETE])?;
            }
            self.advance();
        }
        Ok(())
    }
}

type Writer = RowsWriter<BufWriter<File>>;

impl Mirror {
    /// Fails if the file is missing or describes another target.
    pub fn open(&self) -> Result<Cursor, EngineError> {
        let mut reader = RowsReader::open(&self.dir.join(ROWS))?;
        let header = reader.peek()?.and_then(|row| row.1.split_first_chunk::<16>());
        let header = header.filter(|header| header.1 == self.label.as_bytes());
        let id = *header.ok_or("the mirror belongs to another move")?.0;
        reader.advance();
        // Without this file, all changes are written again.
        let progress = fs::read(self.dir.join(PROGRESS)).unwrap_or_default();
        let settled = progress.strip_prefix(&id).and_then(|number| number.try_into().ok());
        Ok(Cursor { reader, id, position: 0, settled: settled.map_or(0, u64::from_be_bytes) })
    }

    /// Records the rows that the target has.
    pub fn create(&self, target: &mut Scan<'_>) -> Result<(), EngineError> {
        self.replace(|to| target(&mut |key, value| Ok(to.push(key, &[&[UNCHANGED], value].concat())?)))
    }

    /// Records the changes that make the target equal to `source`.
    pub fn compare(&self, source: &mut Scan<'_>) -> Result<(), EngineError> {
        let mut old = self.open()?;
        self.replace(|to| {
            source(&mut |key, value| {
                old.delete_before(Some(key), to)?;
                let mut tag = WRITE;
                if let Some(entry) = old.peek()?.filter(|entry| entry.key == key) {
                    if entry.is_settled && entry.value == Some(value) {
                        tag = UNCHANGED;
                    }
                    old.advance();
                }
                Ok(to.push(key, &[&[tag], value].concat())?)
            })?;
            old.delete_before(None, to)
        })
    }

    fn replace(&self, write: impl FnOnce(&mut Writer) -> Result<(), EngineError>) -> Result<(), EngineError> {
        let path = self.dir.join("mirror.new");
        let written = || -> Result<(), EngineError> {
            let mut to = RowsWriter::new(BufWriter::new(File::create(&path)?))?;
            to.push(&[], &[&self.deps.random.u128().to_be_bytes(), self.label.as_bytes()].concat())?;
            write(&mut to)?;
            Ok(to.finish()?.get_ref().sync_all()?)
        };
        // A partial file may have filled the disk of a running filer.
        written().inspect_err(|_| drop(fs::remove_file(&path)))?;
        self.deps.disk.rename(&path, &self.dir.join(ROWS))?;
        Ok(self.deps.disk.sync_dir(&self.dir)?)
    }

    /// Records that the target durably has all changes before the cursor.
    pub fn settle(&self, cursor: &Cursor) -> io::Result<()> {
        let progress = [cursor.id.as_slice(), &cursor.position.to_be_bytes()].concat();
        atomic_publish(self.deps.disk.as_ref(), &self.dir.join(PROGRESS), &progress)
    }

    /// Removes the directory. The mirror goes first, because the rows that it describes may be there too.
    pub fn remove(&self) -> io::Result<()> {
        if self.dir.join(ROWS).try_exists()? {
            self.deps.disk.remove_file(&self.dir.join(ROWS))?;
            self.deps.disk.sync_dir(&self.dir)?;
        }
        if self.dir.try_exists()? { fs::remove_dir_all(&self.dir) } else { Ok(()) }
    }
}
