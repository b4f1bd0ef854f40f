//! Finds the parts of an upload that hold a batch of its chunks. No I/O.

use hay_cluster_client::filer::s3::{BATCH_CHUNKS_MAX, OpenUpload};

/// Returns the numbers of the parts that hold the batch starting at chunk `start`, and the number of chunks
/// of the first that precede it.
pub(super) fn window(open: &OpenUpload, start: u32) -> (Vec<u16>, u32) {
    let (mut numbers, mut skip, mut position) = (Vec::new(), start, 0_u32);
    let end = start.saturating_add(BATCH_CHUNKS_MAX as u32);
    for part in &open.parts {
        if position >= end {
            break;
        }
        position = position.saturating_add(part.chunk_count);
        if position > start {
            numbers.push(part.info.number);
        } else {
            skip = start - position;
        }
    }
    (numbers, skip)
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::s3::{Digests, ETag, ObjectEncryption, PartInfo, UploadedPart};

    use super::*;

    #[test]
    fn window_names_only_the_parts_that_overlap_a_batch() {
        let digests = Digests { etag: ETag { digest: [0; 16], parts: 0 }, checksum: None, nonce: None };
        let parts =
            [(1, 1_000), (3, 24), (4, 2_000), (7, 48), (9, 1)].map(|(number, chunk_count)| UploadedPart {
                info: PartInfo { number, size: 0, digests: digests.clone() },
                chunk_count,
                modified_ms: 0,
            });
        let open = OpenUpload {
            revision: 5,
            checksum: None,
            encryption: ObjectEncryption::None,
            parts: parts.into(),
        };
        let windows = [0, 1_024, 2_048, 3_072].map(|start| window(&open, start));
        assert_eq!(windows, [(vec![1, 3], 0), (vec![4], 0), (vec![4, 7], 1_024), (vec![9], 0)]);
    }
}
