//! Looks up files and reads byte ranges of them.
//!
//! A read has two steps, so that a handler can evaluate preconditions and ranges between them: [`look_up`]
//! returns the entry, and [`read_range`] its bytes.
//!
//! A GET of a single-chunk file uses the entry's location hint, which may be stale. It cannot yield other bytes,
//! because the needle's key derives from the content hash. If the read fails, the gateway asks the filer before it
//! sends a status. It starts again if the file has changed, and reports damage only if the filer confirms the location.
//! Multi-range requests, archives and copies cannot start again, so they use no hints.
//!
//! If a stale hint names servers that hang, the read waits for their timeouts: 10 s with one replica. A shorter limit
//! would need a timer for every read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::{ChunkRange, HintUse, ManifestQuery, ResolveItem, Resolved};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::EntryId;
use hay_common::limits::{KIB, REFS_PER_ROW_MAX, RPC_BULK_PART_BYTES};
use hay_common::model::{EntryInfo, EntryKind, LocatedChunk};

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::DOWNLOAD_PIECE_BYTES;
use crate::memory::downloads::attach_guard;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::plan::{Plan, end_of};
use crate::transfer::download::producer::PartStream;
use crate::transfer::download::reader::{check_not_abandoned, read_whole};
use crate::transfer::download::stream::Download;

/// Reads up to this size are not charged to the download memory budget.
pub(crate) const UNCOUNTED_BYTES_MAX: usize = 16 * KIB;

/// A path to look up, and the caller who reads it.
#[derive(Clone)]
pub(crate) struct Lookup {
    /// Empty for the root. A trailing slash denotes a directory.
    pub(crate) path: String,
    pub(crate) caller: Authenticated,
    /// If not empty, the name of the tenant whose tree has the path. The filer resolves it in the same call.
    pub(crate) tenant: String,
}

impl Lookup {
    /// A path in the tree that `caller` operates on.
    pub(crate) fn new(path: String, caller: Authenticated) -> Self {
        Self { path, caller, tenant: String::new() }
    }
}

/// Selects the chunks that a lookup returns with the entry, from the same snapshot.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChunkPage {
    offset: u64,
    suffix: Option<u64>,
    limit: u32,
    hints: HintUse,
}

impl ChunkPage {
    /// A full page, starting with the chunk that contains byte `offset`.
    pub(crate) fn at(offset: u64) -> Self {
        let limit = u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX);
        Self { offset, suffix: None, limit, hints: HintUse::Ignore }
    }

    /// A full page, starting `bytes` before the end of the file.
    pub(crate) fn suffix(bytes: u64) -> Self {
        Self { suffix: Some(bytes), ..Self::at(0) }
    }

    /// Returns at most `limit` chunks instead of a full page.
    pub(crate) fn limit(self, limit: u32) -> Self {
        Self { limit, ..self }
    }

    /// With [`HintUse::Accept`], the caller must start again if [`read_range`] fails with `copy_gone`.
    pub(crate) fn hints(self, hints: HintUse) -> Self {
        Self { hints, ..self }
    }
}

/// An entry with the requested chunks.
#[derive(Clone)]
pub(crate) struct FoundEntry {
    pub(crate) entry: EntryInfo,
    pub(crate) chunks: Vec<LocatedChunk>,
    /// The path and caller for further filer calls. They differ from the lookup's if a link was followed.
    pub(crate) path: String,
    pub(crate) caller: Authenticated,
    /// Whether the location of the only chunk may come from a hint.
    pub(crate) is_hinted: bool,
}

/// The bytes of a range.
pub(crate) enum FileData {
    Buffered(Bytes),
    /// The consumer must treat a stream that does not yield exactly `length` bytes as failed.
    Streamed {
        length: u64,
        stream: PartStream,
    },
}

impl From<ChunkPage> for ChunkRange {
    fn from(page: ChunkPage) -> Self {
        Self { offset: page.offset, suffix: page.suffix, count: page.limit, hints: page.hints }
    }
}

/// Returns the id of the directory at `path`, or `None` for the root.
pub(crate) async fn directory_id(
    app: &App,
    caller: Authenticated,
    path: &str,
) -> Result<Option<EntryId>, Failure> {
    let found = look_up(app, Lookup::new(path.to_owned(), caller), ChunkPage::at(0).limit(0)).await?;
    Ok(found.map(|found| found.entry.id))
}

/// Looks up a path, following a link. Returns `None` for the root, and for a directory named without its
/// trailing slash.
///
/// # Errors
/// Returns the filer's error, or `not_directory` for a file path with a trailing slash.
pub(crate) async fn look_up(
    app: &App,
    lookup: Lookup,
    page: ChunkPage,
) -> Result<Option<FoundEntry>, Failure> {
    let Lookup { path, caller, tenant } = lookup;
    if path.is_empty() {
        // Rare paths are boxed, because a future is as large as its largest state and gets moved.
        Box::pin(app.whoami(&caller)).await?;
        return Ok(None);
    }
    let tenant = Some(tenant).filter(|name| !name.is_empty());
    let item = ResolveItem { caller: token(&caller), path: path.clone(), chunks: page.into(), tenant };
    let resolved = app.deps.filer.resolve_item(item).await;
    let (Resolved { entry, chunks }, tree) = match resolved {
        // A directory named without its trailing slash.
        Err(failure) if failure.code == ErrorCode::IsDirectory => return Ok(None),
        resolved => resolved?,
    };
    if path.ends_with('/') && entry.kind != EntryKind::Directory {
        return Err(Failure::new(ErrorCode::NotDirectory, "the path ends in a slash, but names a file"));
    }
    if entry.link.is_some() && caller.is_presigned() {
        return Err(Failure::new(ErrorCode::IsLink, "a presigned URL does not follow links"));
    }
    // Later calls name the tree by ID, and each checks access again.
    let caller = tree.map_or(caller, |tree| caller.in_tree(tree));
    let (path, caller) = match &entry.link {
        Some(link) => (link.path.clone(), caller.in_tree(link.tenant)),
        None => (path, caller),
    };
    let is_hinted =
        page.hints == HintUse::Accept && entry.manifest.is_none() && entry.size <= RPC_BULK_PART_BYTES as u64;
    Ok(Some(FoundEntry { entry, chunks, path, caller, is_hinted }))
}

/// Returns a file and up to `limit` of its chunks, starting with the one that contains byte `offset`.
pub(crate) async fn list_chunks(
    app: &App,
    lookup: Lookup,
    offset: u64,
    limit: usize,
    accepts_ciphertext: bool,
) -> Result<(EntryInfo, Vec<LocatedChunk>), Failure> {
    let to_u32 = |chunks: usize| u32::try_from(chunks).unwrap_or(u32::MAX);
    let found = look_up(app, lookup, ChunkPage::at(offset).limit(to_u32(limit))).await?;
    let Some(FoundEntry { entry, mut chunks, caller, .. }) =
        found.filter(|found| found.entry.kind == EntryKind::File)
    else {
        return Err(Failure::new(ErrorCode::IsDirectory, "the path is a directory; only files have chunks"));
    };
    if !accepts_ciphertext {
        refuse_ciphertext(&entry)?;
    }
    // The filer returns a limited number of chunks per call.
    while let Some((manifest, last)) = entry.manifest.zip(chunks.last())
        && chunks.len() < limit
        && end_of(last) < entry.size
    {
        let (first, count) = (last.number.saturating_add(1), to_u32(limit - chunks.len()));
        let query = ManifestQuery { manifest, first_number: first, count };
        match app.deps.filer.call(token(&caller), query).await {
            Err(failure) if failure.code == ErrorCode::NotFound => return Err(file_replaced()),
            Ok(more) if more.is_empty() => break,
            more => chunks.extend(more?),
        }
    }
    Ok((entry, chunks))
}

/// Refuses a file whose stored bytes a client would mistake for its content.
///
/// # Errors
/// Returns `customer_key_required` for an SSE-C object.
pub(crate) fn refuse_ciphertext(entry: &EntryInfo) -> Result<(), Failure> {
    let message = "the file is encrypted with a customer's key (SSE-C); read it through S3 with that key, or \
         ask for its ciphertext with `hay get --ciphertext` or `?ciphertext=true`";
    if entry.is_ciphertext { Err(Failure::new(ErrorCode::CustomerKeyRequired, message)) } else { Ok(()) }
}

/// Opens a non-empty byte range of a file.
///
/// # Errors
/// Fails if the first bytes cannot be read. Later errors end the stream.
pub(crate) fn read_range(
    app: &Arc<App>,
    file: FoundEntry,
    range: Range<u64>,
) -> impl Future<Output = Result<FileData, Failure>> {
    let FoundEntry { entry, chunks, path, caller, is_hinted } = file;
    let source = FileRef { path, content_hash: entry.content_hash, manifest: entry.manifest, is_hinted };
    read_chunks(app, caller, source, chunks, range)
}

/// Like [`read_range`], given the `chunks` that the lookup of `source` returned.
pub(crate) async fn read_chunks(
    app: &Arc<App>,
    caller: impl Downloader,
    source: FileRef,
    mut chunks: Vec<LocatedChunk>,
    Range { start, end }: Range<u64>,
) -> Result<FileData, Failure> {
    let length = end - start;
    // The lookup's page may start before or after this range.
    chunks.retain(|chunk| end_of(chunk) > start);
    if chunks.first().is_none_or(|chunk| chunk.offset > start) {
        chunks = Box::pin(caller.locate(&app.reads, &source, ChunkPage::at(start).into()))
            .await?
            .ok_or_else(file_replaced)?;
    }
    // After the first byte, an error can only end the response.
    chunks.iter().take_while(|chunk| chunk.offset < end).try_for_each(check_not_abandoned)?;
    let mut plan = Plan::new(start, end, chunks);
    // With very small chunks, the filer may not have listed all of them. Only a `Download` fetches the rest.
    let data = if length <= DOWNLOAD_PIECE_BYTES as u64 && plan.first_unfetched().is_none() {
        FileData::Buffered(read_buffered(app, &caller, &source, &mut plan, length).await?)
    } else {
        let download = Download { reads: Arc::clone(&app.reads), caller, source, plan };
        FileData::Streamed { length, stream: Box::pin(download.start()).await? }
    };
    app.meters.sent_bytes.increment(length);
    Ok(data)
}

/// The error for a file that was replaced during a read.
pub(crate) fn file_replaced() -> Failure {
    Failure::new(ErrorCode::Unavailable, "the file was replaced during the read; try again")
}

/// Reads a short range into memory. All its chunks must be known. This usually takes one read, or two across
/// a chunk boundary.
async fn read_buffered(
    app: &App,
    caller: &impl Downloader,
    source: &FileRef,
    plan: &mut Plan,
    length: u64,
) -> Result<Bytes, Failure> {
    let corrupt = || Failure::new(ErrorCode::Corrupt, "the file's chunks do not cover its size");
    let mut joined = Vec::new();
    let bytes = loop {
        let range = plan.next().map_err(|gap| Failure::new(ErrorCode::Corrupt, gap.to_string()))?;
        let bytes = read_whole(&app.reads, caller, source, range.ok_or_else(corrupt)?).await?;
        match (plan.is_done(), joined.is_empty()) {
            (true, true) => break bytes,
            (true, false) => {
                joined.extend_from_slice(&bytes);
                break Bytes::from(joined);
            }
            (false, _) => joined.extend_from_slice(&bytes),
        }
    };
    if bytes.len() as u64 != length {
        return Err(corrupt());
    }
    if bytes.len() <= UNCOUNTED_BYTES_MAX {
        return Ok(bytes);
    }
    let reservation = app.reads.downloads.count_piece(bytes.len());
    Ok(attach_guard(bytes, reservation))
}
