//! Decides whether a stored file already equals a local one, without transferring its data.

use std::path::Path;

use hay_api::Entry;
use hay_common::hashing::content_hash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::EntryKind;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Client, Fetched};
use hay_transfer_types::Error;
use hay_transfer_types::attributes::FileAttributes;

use super::destination::{UploadError, blocking};
use super::sender::PERMITS;
use crate::local::source::{self, SourceError};
use crate::store::chunk_list::ChunkList;
use crate::store::entries::expected_content;
use crate::store::lost;

/// The type with which the server returns a file that has none.
const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";

/// What is known about the file at an upload's destination.
pub enum Existing {
    /// There is no file, or it must be replaced in any case.
    Nothing,
    /// The file as a listing shows it.
    Listed(Box<Entry>),
    /// A file with other content.
    Changed,
    /// The server has not been asked.
    Unknown,
}

/// The result of comparing a local file with one version of a stored file.
#[derive(Clone, Copy)]
pub struct Comparison {
    pub stored: Fetched,
    pub is_identical: bool,
}

/// The file to upload.
pub struct LocalFile<'a> {
    pub path: &'a Path,
    pub size: u64,
    pub follow: bool,
    /// Its comparison with the stored file, if that has been made.
    pub comparison: Option<Comparison>,
}

/// Whether uploading `local` with `attributes` would store what is already at `path`, and stays
/// readable there. A revocable import does not.
///
/// # Errors
/// Fails only if the server is unavailable. Any other failure means "changed": the caller may be allowed to
/// write but not to read, and otherwise the upload reports the cause.
pub async fn is_unchanged(
    client: &Client,
    path: &RemotePath,
    existing: Existing,
    local: LocalFile<'_>,
    attributes: &Attributes,
) -> Result<bool, Error> {
    let size = local.size;
    // The caller has checked a listed file for lost data, together with the rest of its directory.
    let is_checked = matches!(&existing, Existing::Listed(entry) if entry.kind == EntryKind::File);
    let (content, stored) = match existing {
        Existing::Nothing | Existing::Changed => return Ok(false),
        Existing::Listed(entry) if entry.revocable => return Ok(false),
        Existing::Listed(entry) if entry.kind == EntryKind::File && entry.size != size => return Ok(false),
        Existing::Listed(entry) if entry.kind == EntryKind::File && entry.metadata.is_some() => (
            expected_content(entry.etag.as_deref(), Some(entry.size)),
            Attributes { content_type: entry.content_type, metadata: entry.metadata.unwrap_or_default() },
        ),
        // A listing describes a link instead of its target, and has no metadata of an unreadable file.
        Existing::Listed(_) | Existing::Unknown => match client.stat(path).await {
            Ok(stat) if stat.revocable => return Ok(false),
            Ok(stat) => (
                expected_content(stat.etag.as_deref(), stat.size),
                Attributes { content_type: stat.content_type, metadata: stat.metadata },
            ),
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(_) => return Ok(false),
        },
    };
    let Some(content) = content.filter(|content| content.size == size && are_equal(&stored, attributes))
    else {
        return Ok(false);
    };
    let is_equal = match local.comparison {
        Some(comparison) => comparison.is_identical && comparison.stored == content,
        None => has_content(client, path, local.path, local.follow, content).await.unwrap_or(false),
    };
    Ok(is_equal && (is_checked || lost::relative_paths(client, path).await?.is_empty()))
}

/// Whether two sets of attributes mean the same.
pub fn are_equal(one: &Attributes, other: &Attributes) -> bool {
    let [one_type, other_type] = [one, other].map(|attributes| {
        attributes.content_type.as_deref().filter(|text| !text.is_empty()).unwrap_or(DEFAULT_CONTENT_TYPE)
    });
    // A mode or time has several spellings.
    let [one_metadata, other_metadata] = [one, other].map(|attributes| {
        let mut metadata = attributes.metadata.clone();
        metadata.extend(FileAttributes::from_metadata(&metadata).to_metadata());
        metadata
    });
    one_type == other_type && one_metadata == other_metadata
}

/// Whether `local` has the content `stored` of the file at `path`.
///
/// A content hash depends on the chunk boundaries, which the client cannot predict. A file that may have
/// several chunks is therefore compared with its chunk list.
pub async fn has_content(
    client: &Client,
    path: &RemotePath,
    local: &Path,
    follow: bool,
    stored: Fetched,
) -> Result<bool, Error> {
    let local = local.to_owned();
    let open = move || {
        let open_file = source::open_file(&local, follow)?;
        if open_file.len() != stored.size {
            return Ok((false, None));
        }
        // Most files of this size are one chunk, which saves the request for the list.
        let is_equal = stored.size <= CHUNK_BYTES_MAX as u64
            && content_hash(&open_file.read_at(0, stored.size as usize)?) == stored.etag;
        Ok::<_, SourceError>((is_equal, Some(open_file)))
    };
    let permit = PERMITS.acquire().await;
    let (is_equal, open_file) = blocking(open).await?.map_err(UploadError::from)?;
    drop(permit);
    let Some(open_file) = open_file else { return Ok(is_equal) };
    let is_equal = is_equal || {
        let list = ChunkList::fetch(client, path).await?;
        // A single chunk has been compared above.
        list.content == stored && list.chunks.len() > 1 && list.equals(open_file.handle()?).await?
    };
    Ok(is_equal && !open_file.has_changed()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_content_type_equals_the_default() {
        let typed = |text: &str| Attributes { content_type: Some(text.to_owned()), ..Attributes::default() };
        assert!(are_equal(&typed(DEFAULT_CONTENT_TYPE), &Attributes::default()));
        assert!(!are_equal(&typed("text/plain"), &Attributes::default()));
        let labelled = Attributes { metadata: [("a".into(), "b".into())].into(), ..Attributes::default() };
        assert!(!are_equal(&labelled, &Attributes::default()));
    }
}
