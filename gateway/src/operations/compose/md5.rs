//! The MD5 of a file that is made of stored data. It cannot be derived from those of its sources, so the data
//! is read.

use std::sync::Arc;

use hay_cluster_client::filer::SourceFile;
use hay_common::error::Failure;
use hay_common::model::{EntryInfo, Md5};

use super::source::{ByteSource, ChunkIterator, Segment, zeros};
use crate::app::App;
use crate::limits::{APPENDED_MD5_BYTES_MAX, COMPOSED_MD5_BYTES_MAX};
use crate::operations::md5_states;
use crate::operations::resumable::data::next_part;
use crate::transfer::ingest::md5::{FileMd5, Md5State};

/// The user metadata in which rclone keeps a file's MD5. It trusts this more than the ETag, as s3cmd does.
const RCLONE_MD5: &str = "md5chksum";
/// s3cmd's attributes, in the form `gid:0/md5:HEX/mode:33188`.
const S3CMD_ATTRIBUTES: &str = "s3cmd-attrs";

/// Returns the MD5 of a composed file, unless reading it would cost too much.
pub(super) async fn composed_md5(
    app: &App,
    segments: &[Segment],
    sources: &[SourceFile],
) -> Result<Option<Md5>, Failure> {
    let bytes_max = match (segments, sources) {
        ([Segment::SourceRange(only)], _) if only.md5().is_some() => return Ok(only.md5()),
        ([Segment::SourceRange(old), _], [_]) if old.content().is_some() => APPENDED_MD5_BYTES_MAX,
        _ => COMPOSED_MD5_BYTES_MAX,
    };
    read_md5(app, segments, bytes_max).await
}

/// Hashes the file `entry` with `added` at its end, if the result gets an MD5. `old` is read only if this gateway has not
/// saved its state.
pub(super) async fn appended_md5(
    app: &App,
    entry: &EntryInfo,
    old: &Arc<ByteSource>,
    added: &Segment,
) -> Result<Option<Md5State>, Failure> {
    if !app.config.computes_md5 || entry.size.saturating_add(added.size()) > APPENDED_MD5_BYTES_MAX {
        return Ok(None);
    }
    let md5 = match md5_states::resume(app, entry) {
        Some(md5) => md5,
        None => hash_segments(app, FileMd5::new(&app.writes), &[old.whole()]).await?,
    };
    hash_segments(app, md5, std::slice::from_ref(added)).await?.pause().await
}

/// Reads `segments` and returns their MD5, if the gateway computes it and they have at most `bytes_max`.
pub(crate) async fn read_md5(
    app: &App,
    segments: &[Segment],
    bytes_max: u64,
) -> Result<Option<Md5>, Failure> {
    let size = segments.iter().map(Segment::size).fold(0, u64::saturating_add);
    if !app.config.computes_md5 || size > bytes_max {
        return Ok(None);
    }
    hash_segments(app, FileMd5::new(&app.writes), segments).await?.finish().await
}

async fn hash_segments(app: &App, mut md5: FileMd5, segments: &[Segment]) -> Result<FileMd5, Failure> {
    for segment in segments {
        match segment {
            Segment::Zeros(length) => {
                for bytes in zeros(*length) {
                    md5.update(&bytes).await?;
                }
            }
            Segment::Bytes(bytes) => md5.update(bytes).await?,
            Segment::SourceRange(range) => {
                let mut chunks = ChunkIterator::begin(app, range).await?;
                while let Some(located) = chunks.next().await? {
                    let mut reader = range.reader(app, located);
                    while let Some(part) = next_part(&mut reader).await? {
                        md5.update(&part).await?;
                    }
                }
            }
        }
    }
    Ok(md5)
}

/// Removes the MD5s that S3 clients noted, from user metadata that a file with other bytes inherits.
pub(crate) fn without_md5(mut user_metadata: Vec<(String, String)>) -> Vec<(String, String)> {
    user_metadata.retain_mut(|(name, value)| match name.as_str() {
        RCLONE_MD5 => false,
        S3CMD_ATTRIBUTES => {
            *value =
                value.split('/').filter(|field| !field.starts_with("md5:")).collect::<Vec<_>>().join("/");
            !value.is_empty()
        }
        _ => true,
    });
    user_metadata
}
