//! The file that a write replaces. Its chunks give a delta credit, and the trash needs no copy of it after an append.

use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::{ChunkRange, SourceFile};
use hay_common::ids::ContentHash;
use hay_common::model::EntryInfo;

use super::compose::{ByteSource, Segment, starts_with};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};

/// The chunks of an imported file must not outlast its share, and those of an SSE-C object are not its data.
pub(crate) fn can_be_base(entry: &EntryInfo) -> bool {
    entry.is_irrevocable && !entry.is_ciphertext
}

pub(super) struct Replaced {
    pub(super) source: Arc<ByteSource>,
    pub(super) version: SourceFile,
}

impl Replaced {
    /// Returns `None` unless the file could be the caller's base. A write must reveal nothing about any other.
    pub(super) async fn find(app: &App, caller: Authenticated, path: &str) -> Option<Self> {
        let found = app.deps.filer.resolve(token(&caller), path.to_owned(), ChunkRange::default()).await;
        let entry = found.ok()?.entry;
        let (source, version) = ByteSource::file(caller, path.to_owned(), &entry).ok()?;
        (entry.link.is_none() && can_be_base(&entry)).then_some(Self { source, version })
    }
}

/// Returns the content hash of the file at `path`, if `data` certainly is that file with more bytes at its end.
pub(crate) async fn extended_by(
    app: &App,
    caller: Authenticated,
    path: &str,
    data: Bytes,
) -> Option<ContentHash> {
    let old = Replaced::find(app, caller, path).await.filter(|old| old.source.size < data.len() as u64)?;
    let is_append = starts_with(app, &[Segment::Bytes(data)], &old.source, 0).await.ok()?;
    is_append.then_some(old.version.hash)
}
