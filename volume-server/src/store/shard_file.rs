//! Reads one shard file.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{Disk, DiskFile, read_exact_at};
use hay_common::ids::VolumeId;
use hay_common::tiers::{ShardId, StripeId};
use hay_needle::erasure::{SHARD_HEADER_BYTES, ShardHeader, decode_blocks, file_range};

use crate::limits::SHARD_ROW_BYTES;

pub(super) fn file_name(id: ShardId) -> String {
    format!("{:08}-{:016x}-{:02}.shard", id.volume.0, id.stripe.0, id.number)
}

pub(super) fn parse_name(name: &str) -> Option<ShardId> {
    let mut fields = name.strip_suffix(".shard")?.split('-');
    let volume = VolumeId(fields.next()?.parse().ok()?);
    let stripe = StripeId(u64::from_str_radix(fields.next()?, 16).ok()?);
    Some(ShardId { volume, stripe, number: fields.next()?.parse().ok()? }).filter(|id| file_name(*id) == name)
}

/// Splits a range of a shard into the parts that one call transfers.
pub(crate) fn rows(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> + Send {
    (start..end).step_by(SHARD_ROW_BYTES).map(move |at| at..end.min(at + SHARD_ROW_BYTES as u64))
}

pub(crate) struct ShardFile {
    file: Arc<dyn DiskFile>,
    pub header: ShardHeader,
}

impl ShardFile {
    /// Reads the header. Blocks.
    pub(super) fn open(file: Arc<dyn DiskFile>, id: ShardId) -> io::Result<Self> {
        let mut bytes = vec![0; SHARD_HEADER_BYTES];
        read_exact_at(file.as_ref(), &mut bytes, 0)?;
        let invalid =
            || io::Error::other("the header is corrupt, belongs to another shard or needs a newer release");
        Ok(Self { file, header: ShardHeader::decode(&bytes, id).ok_or_else(invalid)? })
    }

    /// The length of the data, without header and checksums.
    pub fn length(&self) -> u64 {
        self.header.digest().0
    }

    pub(super) fn size_bytes(&self) -> u64 {
        file_range(&(0..self.length())).end
    }

    pub(super) fn is_truncated(&self) -> bool {
        !self.file.len().is_ok_and(|bytes| bytes >= self.size_bytes())
    }

    /// Reads and verifies a range. Bytes beyond the shard's end are zeros, as in the computation of parity. Blocks.
    pub(super) fn read(&self, range: &Range<u64>) -> io::Result<Vec<u8>> {
        self.read_through(self.file.as_ref(), range)
    }

    /// Like `read`, with another handle of the file.
    pub(super) fn read_through(&self, file: &dyn DiskFile, range: &Range<u64>) -> io::Result<Vec<u8>> {
        self.read_with(range, |bytes, at| read_exact_at(file, bytes, at))
    }

    /// Like `read`, but returns `None` unless the page cache has the intact range.
    pub(super) fn read_cached(&self, range: &Range<u64>) -> Option<Vec<u8>> {
        let read = |bytes: &mut [u8], at| match self.file.try_read_cached(bytes, at)? == Some(bytes.len()) {
            true => Ok(()),
            false => Err(io::ErrorKind::WouldBlock.into()),
        };
        self.read_with(range, read).ok()
    }

    fn read_with(
        &self,
        range: &Range<u64>,
        read: impl FnOnce(&mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let (present, mut data) = (range.start..range.end.min(self.length()), Vec::new());
        if !present.is_empty() {
            let Range { start, end } = file_range(&present);
            let mut stored = vec![0; (end - start) as usize];
            read(&mut stored, start)?;
            let corrupt =
                || io::Error::other(format!("a checksum between offsets {start} and {end} does not match"));
            data = decode_blocks(self.header.id, &present, stored).ok_or_else(corrupt)?;
        }
        data.resize((range.end - range.start) as usize, 0);
        Ok(data)
    }
}

/// Reads all shard files of a directory, and returns each with its problem. Changes nothing. Blocks.
pub fn check_shards(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<(PathBuf, Option<String>)>> {
    let check = |name: PathBuf| {
        let (id, path) = (parse_name(name.to_str()?)?, dir.join(name));
        let shard = disk.open_uncached(&path).and_then(|file| ShardFile::open(file, id));
        let read =
            shard.and_then(|shard| rows(0..shard.length()).try_for_each(|row| shard.read(&row).map(drop)));
        Some((path, read.err().map(|error| error.to_string())))
    };
    Ok(disk.read_dir(dir)?.into_iter().filter_map(check).collect())
}
