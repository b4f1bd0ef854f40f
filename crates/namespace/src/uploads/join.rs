//! Concatenates several uploads into one file. Only their manifest rows move; bytes and reference counts are
//! untouched.
//!
//! The file may therefore contain short chunks, and its hash equals only that of files made of the same
//! parts.

use std::collections::BTreeSet;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::{FILE_BYTES_MAX, FILE_CHUNKS_MAX};
use serde::{Deserialize, Serialize};

use super::complete::{appear, content_of, keep};
use super::{Seen, arrived, count, open};
use crate::apply::{Applied, Context, refuse};
use crate::command::PutFile;
use crate::limits::{UPLOAD_JOINED_ROWS_MAX, UPLOAD_PARTS_MAX};
use crate::manifest::{MOST_SECRET, row_before};
use crate::rows::{Order, Rows, Walk};
use crate::schema::keys::{self, Key};
use crate::schema::uploads::{Place, UploadDoneRow};
use crate::schema::values::{Answer, RefsRow, Row, TokenRow};

/// Concatenates several uploads into a file, and ends them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinUploads {
    /// A random id under which the result is stored.
    pub upload: UploadId,
    /// The put, without its content.
    pub file: PutFile,
    /// As in [`crate::schema::uploads::UploadRow::note`].
    pub note: String,
    /// The parts, in file order.
    pub parts: Vec<JoinedPart>,
    /// The root of the hash tree over all chunks.
    pub root: ContentHash,
}

/// One upload in a concatenation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedPart {
    pub upload: UploadId,
    /// The part's state when the root hash was computed.
    pub seen: Seen,
}

/// Creates the file in one commit.
pub(super) fn join(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &JoinUploads) -> Applied<Answer> {
    let of = |id| Place { tenant: who.tenant, principal: who.principal, id };
    let place = of(wanted.upload);
    if let Some(done) = context.read::<UploadDoneRow>(&place.done())? {
        return Ok(done.answer);
    }
    let distinct: BTreeSet<_> = wanted.parts.iter().map(|part| *part.upload.as_bytes()).collect();
    if distinct.len() != wanted.parts.len() || !(1..=UPLOAD_PARTS_MAX).contains(&wanted.parts.len()) {
        let text = format!("a file is made of 1 to {UPLOAD_PARTS_MAX} uploads, each of them once");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    count(context, &place, (0, 0, Encryption::None));
    context.count(|c| c.manifests_unpublished += 1)?;
    let (mut all, mut left) = (Seen { chunks: 0, bytes: 0, replaced: 0 }, UPLOAD_JOINED_ROWS_MAX);
    let mut kept = MOST_SECRET;
    for part in &wanted.parts {
        let part_kept;
        (left, part_kept) = take_over(context, (&place, &of(part.upload)), (&part.seen, &mut all), left)?;
        kept = kept.min(part_kept);
    }
    if all.bytes > FILE_BYTES_MAX || all.chunks > FILE_CHUNKS_MAX {
        let text = format!("a file has at most {FILE_BYTES_MAX} bytes, and {FILE_CHUNKS_MAX} chunks");
        return refuse(ErrorCode::TooLarge, text);
    }
    count(context, &place, (all.chunks, all.bytes, kept));
    let last = row_before(context.batch, place.tenant, place.manifest(), u32::MAX)?;
    let only = last.and_then(|(_, row)| row.chunks.first().copied()).filter(|_| all.chunks == 1);
    let content = content_of(&place, only, &all, wanted.root);
    let answer = appear(context, who, (place.manifest(), &wanted.file), (&content, kept))?;
    keep(context, &place, (&wanted.file, wanted.note.clone()), answer);
    Ok(answer)
}

/// Moves a part's rows to the end of the file, whose totals are in `all`. Returns the remaining row budget
/// and the part's weakest encryption mode.
fn take_over(
    context: &mut Context<'_, '_>,
    (place, part): (&Place, &Place),
    (seen, all): (&Seen, &mut Seen),
    left: usize,
) -> Applied<(usize, Encryption)> {
    let row = open(context.batch, part)?;
    let (chunks, bytes, kept) = arrived(context.batch, part)?;
    if !row.file.path.is_empty() {
        let text = "an upload with a path is a file of its own, and no part of one";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if row.size != Some(bytes) {
        return refuse(ErrorCode::UploadIncomplete, format!("only {bytes} bytes have come of a part"));
    }
    if *seen != (Seen { chunks, bytes, replaced: row.replaced }) {
        return refuse(ErrorCode::UploadConflict, "something came while the parts were being joined");
    }
    let mut found: Vec<(Key, RefsRow)> = Vec::new();
    context.batch.walk(
        &keys::all_refs(part.tenant, part.manifest()),
        Order::Forward,
        &mut |key, value| {
            found.push((key.to_vec(), RefsRow::decode(value)?));
            Ok(if found.len() <= left { Walk::On } else { Walk::Stop })
        },
    )?;
    let Some(left) = left.checked_sub(found.len()) else {
        let text = "these parts have more chunks than can be joined at once: send the file in one upload";
        return refuse(ErrorCode::TooLarge, text);
    };
    for (key, mut refs) in found {
        context.batch.remove(key);
        (refs.offset, all.bytes) = (all.bytes, all.bytes + refs.end_offset() - refs.offset);
        context.batch.put(keys::refs(place.tenant, place.manifest(), all.chunks), &refs);
        all.chunks = all.chunks.saturating_add(refs.chunks.len() as u32);
    }
    context.batch.remove(keys::manifest(part.tenant, part.manifest()));
    context.count(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    context.batch.remove(part.upload());
    context.batch.remove(part.expiry(row.expires_ms));
    // A client that retries after a lost reply finds the result through the part.
    keep(context, part, (&row.file, row.note), Answer::Upload { id: place.id });
    Ok((left, kept))
}
