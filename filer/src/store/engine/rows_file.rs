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
use std::path::Path;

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

/// Passes the rows of the file at `path` to `sink`, reading one block at a time.
pub fn read_rows(path: &Path, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    let mut file = BufReader::new(File::open(path).map_err(|error| read_error(path, error))?);
    let corrupt = |reason| corrupt_file(path, reason);
    let read = |file: &mut BufReader<File>, bytes: &mut [u8]| {
        file.read_exact(bytes).map_err(|error| read_error(path, error))
    };
    let mut magic = [0; 8];
    read(&mut file, &mut magic)?;
    if magic != *MAGIC {
        return Err(corrupt("wrong magic number"));
    }
    loop {
        let (mut len, mut checksum) = ([0; 4], [0; 4]);
        read(&mut file, &mut len)?;
        read(&mut file, &mut checksum)?;
        let len = u32::from_le_bytes(len);
        if len > BLOCK_BYTES_MAX {
            return Err(corrupt("invalid block length"));
        }
        let mut block = vec![0; len as usize];
        read(&mut file, &mut block)?;
        if crc32c::crc32c(&block) != u32::from_le_bytes(checksum) {
            return Err(corrupt("checksum mismatch"));
        }
        if block.is_empty() {
            // A zeroed header looks like the final block.
            return match file.read(&mut [0]).map_err(|error| read_error(path, error))? {
                0 => Ok(()),
                _ => Err(corrupt("data follows the final block")),
            };
        }
        let mut rest = &block[..];
        while !rest.is_empty() {
            let (key, value, remainder) =
                split_row(rest).ok_or_else(|| corrupt("a row extends past the end of its block"))?;
            sink(key, value)?;
            rest = remainder;
        }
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
