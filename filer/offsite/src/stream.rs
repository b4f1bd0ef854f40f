//! Streams of metadata. A part's plaintext is a series of records: a length (4 bytes, little-endian), and the bytes.

use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt, stream};
use hay_common::offsite::ObjectId;
use serde::{Deserialize, Serialize};

use crate::error::{OffsiteError, if_intact};
use crate::limits::{PART_BYTES, PART_BYTES_MAX, READ_AHEAD_MAX};
use crate::repository::Repository;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    pub id: ObjectId,
    pub parts: u32,
    /// Before compression.
    pub bytes: u64,
}

/// Records that have not been uploaded yet.
#[derive(Default)]
pub struct Part(Vec<u8>);

impl Part {
    pub fn push(&mut self, record: &[u8]) {
        self.0.extend((record.len() as u32).to_le_bytes());
        self.0.extend_from_slice(record);
    }

    /// Takes the records if there are enough for an object.
    pub fn take_if_full(&mut self) -> Option<Self> {
        (self.0.len() >= PART_BYTES).then(|| std::mem::take(self))
    }
}

pub(crate) fn part_name(stream: ObjectId, number: u32) -> String {
    format!("metadata/{stream}.{number}")
}

impl Repository {
    /// Returns an empty stream that belongs to the point with this number.
    pub fn new_stream(&self, point: u32) -> Stream {
        Stream { id: self.new_id(point), parts: 0, bytes: 0 }
    }

    /// Uploads a part, unless it is absent or empty. After a failure, the stream must be dropped.
    pub async fn append(&self, stream: &mut Stream, part: Option<Part>) -> Result<(), OffsiteError> {
        if let Some(Part(records)) = part.filter(|part| !part.0.is_empty()) {
            stream.bytes += records.len() as u64;
            self.put(part_name(stream.id, stream.parts), records).await?;
            stream.parts += 1;
        }
        Ok(())
    }

    pub(crate) async fn read_part(&self, stream: ObjectId, number: u32) -> Result<Vec<Bytes>, OffsiteError> {
        let name = part_name(stream, number);
        let (mut rest, mut records) = (self.get(name.clone(), PART_BYTES_MAX).await?, Vec::new());
        while !rest.is_empty() {
            let length = rest.try_get_u32_le().ok().filter(|length| *length as usize <= rest.len());
            records.push(rest.split_to(length.ok_or_else(|| OffsiteError::altered(&name))? as usize));
        }
        Ok(records)
    }

    /// Passes the records of each part to `visit`, in order.
    pub async fn read_stream(
        &self,
        stream: Stream,
        mut visit: impl FnMut(Vec<Bytes>) -> Result<(), OffsiteError>,
    ) -> Result<(), OffsiteError> {
        let parts = stream::iter(0..stream.parts).map(|number| self.read_part(stream.id, number));
        parts.buffered(READ_AHEAD_MAX).try_for_each(|records| std::future::ready(visit(records))).await
    }

    pub(crate) async fn is_intact(&self, stream: Stream) -> Result<bool, OffsiteError> {
        Ok(if_intact(self.read_stream(stream, |_| Ok(())).await)?.is_some())
    }
}
