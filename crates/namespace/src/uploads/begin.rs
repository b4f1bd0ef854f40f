//! Starts a resumable upload.

use std::time::Duration;

use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::limits::{
    FILE_BYTES_MAX, FILE_CHUNKS_MAX, UPLOAD_LIFE_MAX, UPLOAD_PIECE_BYTES_MAX, UPLOAD_PIECE_BYTES_MIN,
};

use super::{BeginUpload, chunks_of_piece, count};
use crate::apply::{Applied, Context, refuse};
use crate::command::{NewContent, PutFile};
use crate::limits::{UPLOAD_NOTE_BYTES_MAX, UPLOADS_PER_PRINCIPAL_MAX};
use crate::rows::{Order, keys_of};
use crate::schema::uploads::{self, Arrival, Place, UploadRow};
use crate::schema::values::{Answer, Mark};
use crate::{put, quota};

pub(super) fn begin(context: &mut Context<'_, '_>, place: &Place, wanted: &BeginUpload) -> Applied<Answer> {
    if context.exists(&place.upload())? || context.exists(&place.done())? {
        return refuse(ErrorCode::InvalidArgument, format!("the id {} was used before", place.id));
    }
    check(wanted)?;
    // A part for later concatenation has no path.
    if wanted.file.path.is_empty() {
        quota::admit(context.batch, place.tenant, (None, 0), (wanted.size, Chunking::Fixed))?;
    } else {
        let there = put::place(context.batch, place.tenant, &wanted.file)?;
        let stands = (there.there.as_ref(), there.missing.len());
        quota::admit(context.batch, place.tenant, stands, (wanted.size, Chunking::Fixed))?;
    }
    let others = uploads::uploads(place.tenant, Some(place.principal));
    if keys_of(context.batch, &others, Order::Forward, UPLOADS_PER_PRINCIPAL_MAX)?.len()
        == UPLOADS_PER_PRINCIPAL_MAX
    {
        let text =
            format!("{UPLOADS_PER_PRINCIPAL_MAX} uploads are under way already: complete or abort some");
        return refuse(ErrorCode::TooLarge, text);
    }
    let expires_ms = context.lives_until(Duration::from_millis(wanted.life_ms));
    let row = UploadRow {
        file: PutFile { idempotency: None, content: NewContent::Empty, ..wanted.file.clone() },
        size: wanted.size,
        arrival: wanted.arrival,
        digest: wanted.digest,
        note: wanted.note.clone(),
        begun_ms: context.wall_ms,
        life_ms: wanted.life_ms,
        expires_ms,
        replaced: 0,
    };
    context.batch.put(place.upload(), &row);
    context.batch.put(place.expiry(expires_ms), &Mark);
    count(context, place, (0, 0, Encryption::None));
    context.count(|c| c.manifests_unpublished += 1)?;
    Ok(Answer::Upload { id: place.id })
}

fn check(wanted: &BeginUpload) -> Applied<()> {
    if wanted.size.is_some_and(|size| size > FILE_BYTES_MAX) {
        return refuse(ErrorCode::TooLarge, format!("a file has at most {FILE_BYTES_MAX} bytes"));
    }
    if wanted.note.len() > UPLOAD_NOTE_BYTES_MAX {
        let text = format!("the metadata of an upload have at most {UPLOAD_NOTE_BYTES_MAX} bytes");
        return refuse(ErrorCode::TooLarge, text);
    }
    if wanted.life_ms == 0 || wanted.life_ms > UPLOAD_LIFE_MAX.as_millis() as u64 {
        let text = format!("an upload is kept for at most {} days", UPLOAD_LIFE_MAX.as_secs() / 86_400);
        return refuse(ErrorCode::InvalidArgument, text);
    }
    match wanted.arrival {
        Arrival::InOrder => Ok(()),
        Arrival::Pieces { .. } if wanted.file.path.is_empty() => {
            refuse(ErrorCode::InvalidArgument, "only what comes in order can be a part of a file")
        }
        Arrival::Pieces { bytes } => {
            if !(UPLOAD_PIECE_BYTES_MIN..=UPLOAD_PIECE_BYTES_MAX).contains(&(bytes as usize)) {
                let text = format!(
                    "a chunk has between {UPLOAD_PIECE_BYTES_MIN} and {UPLOAD_PIECE_BYTES_MAX} bytes, not {bytes}"
                );
                return refuse(ErrorCode::InvalidArgument, text);
            }
            match wanted.size.map(|size| size.div_ceil(u64::from(bytes))) {
                Some(pieces) if pieces * chunks_of_piece(bytes) > u64::from(FILE_CHUNKS_MAX) => refuse(
                    ErrorCode::TooLarge,
                    format!(
                        "that would be {pieces} chunks, and a file has at most {FILE_CHUNKS_MAX}: take larger ones"
                    ),
                ),
                _ => Ok(()),
            }
        }
    }
}
