//! A file of rows in key order, used by the memory engine and for backups.
//!
//! ```text
//! file      "hayRows1", blocks, an empty block
//! block     length of its rows (u32), their CRC32C (u32), rows
//! row       key length (u32), value length (u32), key, value
//! ```
//!
//! All integers are little-endian.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use super::damage::{corrupt_file, read_error};
use super::types::EngineError;

const MAGIC: &[u8; 8] = b"hayRows1";
/// Target size of a block. Its last row may exceed this.
const BLOCK_BYTES: usize = 1 << 20;
/// Maximum size of a block, far above that of any command and its changes.
const BLOCK_BYTES_MAX: u32 = 64 << 20;

/// Writes a rows file. Rows must be pushed in key order.
pub struct RowsWriter<W> {
    to: W,
    block: Vec<u8>,
}

impl<W: Write> RowsWriter<W> {
    pub fn new(mut to: W) -> io::Result<Self> {
        to.write_all(MAGIC)?;
        Ok(Self { to, block: Vec::new() })
    }

    pub fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        for part in [key, value] {
            let len = u32::try_from(part.len()).map_err(io::Error::other)?;
            self.block.extend_from_slice(&len.to_le_bytes());
        }
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        if self.block.len() >= BLOCK_BYTES { self.write_block() } else { Ok(()) }
    }

    /// Writes the final empty block. Without it, readers report the file as truncated.
    pub fn finish(mut self) -> io::Result<W> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.write_block()?;
        self.to.flush()?;
        Ok(self.to)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let len = u32::try_from(self.block.len()).ok().filter(|len| *len <= BLOCK_BYTES_MAX);
        let len = len.ok_or_else(|| io::Error::other("a row is too large"))?;
        self.to.write_all(&len.to_le_bytes())?;
        self.to.write_all(&crc32c::crc32c(&self.block).to_le_bytes())?;
        self.to.write_all(&self.block)?;
        self.block.clear();
        Ok(())
    }
}

/// A callback that receives each row.
pub type RowSink<'t> = dyn FnMut(&[u8], &[u8]) -> Result<(), EngineError> + 't;

/// Passes the rows of the file at `path` to `sink`.
pub fn read_rows(path: &Path, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    let mut reader = RowsReader::open(path)?;
    while let Some((key, value)) = reader.peek()? {
        sink(key, value)?;
        reader.advance();
    }
    Ok(())
}

type KeyValue<'r> = (&'r [u8], &'r [u8]);

/// Reads a rows file, one block at a time.
pub struct RowsReader {
    file: BufReader<File>,
    path: PathBuf,
    /// Empty at the end of the file.
    block: Vec<u8>,
    /// The offsets of the current row and, after `peek`, of the next one.
    offset: usize,
    next_offset: usize,
}

impl RowsReader {
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        let file = BufReader::new(File::open(path).map_err(|error| read_error(path, error))?);
        let mut reader = Self { file, path: path.to_owned(), block: Vec::new(), offset: 0, next_offset: 0 };
        if reader.read_array::<8>()? != *MAGIC {
            return Err(corrupt_file(path, "wrong magic number"));
        }
        reader.read_block()?;
        Ok(reader)
    }

    /// Returns the current row, or `None` at the end.
    pub fn peek(&mut self) -> Result<Option<KeyValue<'_>>, EngineError> {
        if self.offset == self.block.len() && !self.block.is_empty() {
            self.read_block()?;
        }
        if self.block.is_empty() {
            return Ok(None);
        }
        let row = self.block.get(self.offset..).and_then(split_row);
        let (key, value, rest) =
            row.ok_or_else(|| corrupt_file(&self.path, "a row extends past the end of its block"))?;
        self.next_offset = self.block.len() - rest.len();
        Ok(Some((key, value)))
    }

    /// Moves past the row that `peek` returned.
    pub fn advance(&mut self) {
        self.offset = self.next_offset;
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], EngineError> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes).map_err(|error| read_error(&self.path, error))?;
        Ok(bytes)
    }

    fn read_block(&mut self) -> Result<(), EngineError> {
        let (len, checksum) =
            (u32::from_le_bytes(self.read_array()?), u32::from_le_bytes(self.read_array()?));
        let path = &self.path;
        if len > BLOCK_BYTES_MAX {
            return Err(corrupt_file(path, "invalid block length"));
        }
        (self.block, self.offset, self.next_offset) = (vec![0; len as usize], 0, 0);
        self.file.read_exact(&mut self.block).map_err(|error| read_error(path, error))?;
        if crc32c::crc32c(&self.block) != checksum {
            return Err(corrupt_file(path, "checksum mismatch"));
        }
        // A zeroed header looks like the final block.
        if len == 0 && self.file.read(&mut [0]).map_err(|error| read_error(path, error))? > 0 {
            return Err(corrupt_file(path, "data follows the final block"));
        }
        Ok(())
    }
}

/// Splits off the first row, and returns its key, its value and the remaining bytes.
fn split_row(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (key_len, rest) = bytes.split_first_chunk::<4>()?;
    let (value_len, rest) = rest.split_first_chunk::<4>()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_len) as usize)?;
    Some((key, value, rest))
}
