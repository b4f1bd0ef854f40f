//! What a file system needs: entries with their ids and attributes, and conditional writes that return them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::StreamExt;
use hay_api as api;
use hay_common::ids::ContentHash;
use hay_common::limits::LIST_PAGE_DEFAULT;
use hay_common::model::EntryKind;
use hay_common::units::parse_timestamp;
use http::header::{CONTENT_LENGTH, IF_MATCH, IF_NONE_MATCH};

use super::client::{Client, IDEMPOTENCY_KEY, SEND_BYTES_PER_SECOND_MIN, parse_json};
use super::copies::READ_BYTES_PER_SECOND_MIN;
use super::error::ApiError;
use super::files::Attributes;
use super::listings::page_route;
use super::routes::{RawRoute, route};
use crate::limits::JSON_BYTES_MAX;
use crate::remote::RemotePath;

/// An entry with its id and attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Stays the same when the entry is renamed or overwritten. Empty for the root of a tree.
    pub id: String,
    /// The last segment of the path.
    pub name: String,
    /// Only a listing has links and mount points. [`Client::node`] follows them.
    pub kind: EntryKind,
    /// Size in bytes.
    pub size: u64,
    /// The content hash of a file that the caller may read.
    pub etag: Option<ContentHash>,
    /// When the server stored the entry.
    pub modified: SystemTime,
    /// The content type and user metadata.
    pub attributes: Attributes,
    /// Whether the file comes from a revocable share.
    pub is_revocable: bool,
}

impl From<api::Entry> for Node {
    fn from(entry: api::Entry) -> Self {
        Self {
            id: entry.id.unwrap_or_default(),
            name: entry.name,
            kind: entry.kind,
            size: entry.size,
            etag: entry.etag.as_deref().and_then(parse_etag),
            modified: parse_time(&entry.modified),
            attributes: Attributes {
                content_type: entry.content_type,
                metadata: entry.metadata.unwrap_or_default(),
            },
            is_revocable: entry.revocable,
        }
    }
}

pub(super) fn parse_etag(quoted: &str) -> Option<ContentHash> {
    quoted.trim_matches('"').parse().ok()
}

pub(super) fn parse_time(time: &api::Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(parse_timestamp(&time.0).unwrap_or_default())
}

/// A page of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodePage {
    /// Sorted bytewise by path.
    pub nodes: Vec<Node>,
    /// Pass this as `after` to get the next page.
    pub next: Option<String>,
}

/// A version of a file that the server has allowed the caller to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileVersion {
    /// The file.
    pub node: Node,
    /// Its first chunks. [`Client::chunks_page`] returns the others.
    pub chunks: Vec<api::FileChunk>,
}

/// What a write requires of its path. Otherwise it fails with `precondition_failed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// Nothing.
    None,
    /// There is no entry.
    Absent,
    /// There is an entry.
    Exists,
    /// There is a file with this content hash.
    Matches(ContentHash),
}

/// A part of the file that [`Client::compose`] builds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Part {
    /// A range of a stored file.
    File {
        /// The file's path.
        path: RemotePath,
        /// The content hash that it must have.
        etag: ContentHash,
        /// The bytes to use.
        range: Range<u64>,
    },
    /// A range of an unfinished upload without gaps. The upload stays open.
    Upload {
        /// The upload's id.
        id: String,
        /// The bytes to use.
        range: Range<u64>,
    },
    /// This many zero bytes.
    Zeros(u64),
}

impl Part {
    fn size(&self) -> u64 {
        match self {
            Self::File { range, .. } | Self::Upload { range, .. } => range.end.saturating_sub(range.start),
            Self::Zeros(length) => *length,
        }
    }

    fn to_json(&self) -> api::ConcatPart {
        let within = |range: &Range<u64>| api::ConcatPart {
            range: Some(format!("bytes={}-{}", range.start, range.end - 1)),
            ..Default::default()
        };
        match self {
            Self::File { path, etag, range } if !range.is_empty() => api::ConcatPart {
                path: Some(path.as_str().to_owned()),
                if_match: Some(etag.to_string()),
                ..within(range)
            },
            Self::Upload { id, range } if !range.is_empty() => {
                api::ConcatPart { upload: Some(id.clone()), ..within(range) }
            }
            // The API cannot express an empty range.
            _ => api::ConcatPart { zeros: Some(self.size()), ..Default::default() },
        }
    }
}

enum Body<'a> {
    File(Bytes, &'a Attributes),
    /// With the range to send.
    Local(Arc<File>, Range<u64>, &'a Attributes),
    /// The JSON that the route has.
    Json,
}

fn stream_file(file: Arc<File>, Range { start, end }: Range<u64>) -> reqwest::Body {
    const PIECE_BYTES: u64 = 1 << 20;
    let pieces = futures::stream::iter((start..end).step_by(PIECE_BYTES as usize)).then(move |offset| {
        let (file, mut piece) = (Arc::clone(&file), vec![0u8; PIECE_BYTES.min(end - offset) as usize]);
        tokio::task::spawn_blocking(move || file.read_exact_at(&mut piece, offset).map(|()| piece))
    });
    reqwest::Body::wrap_stream(pieces.map(|read| read.map_err(io::Error::other).flatten()))
}

impl Client {
    /// Looks up a file or directory. A directory needs no trailing slash.
    pub async fn node(&self, path: &RemotePath) -> Result<Node, ApiError> {
        Ok(self.call(route(&api::GET_ENTRY).at(path.as_str())).await?.entry.into())
    }

    /// Like [`Client::node`]. If the path leads through a link, also returns the entry's real path.
    pub async fn resolve_node(&self, path: &RemotePath) -> Result<(Node, Option<RemotePath>), ApiError> {
        self.resolve_node_in(path, None).await
    }

    /// Like [`Client::resolve_node`]. Fails with `precondition_failed` unless the entry's directory has the id
    /// `anchor`.
    pub async fn resolve_node_in(
        &self,
        path: &RemotePath,
        anchor: Option<&str>,
    ) -> Result<(Node, Option<RemotePath>), ApiError> {
        let found =
            self.call(route(&api::GET_ENTRY).at(path.as_str()).optional("anchor", anchor)).await?.entry;
        let target = found.target.as_deref().and_then(|target| RemotePath::parse(target).ok());
        Ok((found.into(), target))
    }

    /// Returns a file's current version without its data. The server authorises and audits this as a read.
    pub async fn open_file(&self, path: &RemotePath) -> Result<FileVersion, ApiError> {
        let route = route(&api::GET_ENTRY).at(path.as_str()).query("chunks", true);
        let api::EntryDetails { entry, chunks, .. } = self.call(route).await?;
        Ok(FileVersion { node: entry.into(), chunks: chunks.unwrap_or_default() })
    }

    /// Returns one page of a directory's children.
    pub async fn list_nodes(
        &self,
        directory: &RemotePath,
        after: Option<&str>,
    ) -> Result<NodePage, ApiError> {
        self.list_nodes_in(directory, after, None).await
    }

    /// Like [`Client::list_nodes`], with an `anchor` as in [`Client::resolve_node_in`].
    pub async fn list_nodes_in(
        &self,
        directory: &RemotePath,
        after: Option<&str>,
        anchor: Option<&str>,
    ) -> Result<NodePage, ApiError> {
        let route = page_route(directory, "", false, LIST_PAGE_DEFAULT, after).query("metadata", true);
        let page = self.call(route.optional("anchor", anchor)).await?;
        Ok(NodePage { nodes: page.entries.into_iter().map(Node::from).collect(), next: page.next })
    }

    /// Stores a file from memory, if `condition` holds.
    pub async fn put_if(
        &self,
        path: &RemotePath,
        bytes: Bytes,
        attributes: &Attributes,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let route = route(&api::WRITE_FILE).at(path.as_str());
        let node = self.write_node(&route, Body::File(bytes, attributes), condition).await?;
        Ok(Node { attributes: attributes.clone(), ..node })
    }

    /// Like [`Client::put_if`], for the first `size` bytes of a local file. No rate limit applies.
    pub async fn put_file_if(
        &self,
        path: &RemotePath,
        file: Arc<File>,
        size: u64,
        attributes: &Attributes,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let body = Body::Local(file, 0..size, attributes);
        let node = self.write_node(&route(&api::WRITE_FILE).at(path.as_str()), body, condition).await?;
        Ok(Node { attributes: attributes.clone(), ..node })
    }

    /// Appends a range of a local file atomically, if `condition` holds. The result has no user metadata.
    pub async fn append_file_if(
        &self,
        path: &RemotePath,
        file: Arc<File>,
        range: Range<u64>,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let route = route(&api::CHANGE_FILE).at(path.as_str()).query("append", true);
        self.write_node(&route, Body::Local(file, range, &Attributes::default()), condition).await
    }

    /// Like [`Client::make_new_directory`], and returns the directory.
    pub async fn create_directory(&self, path: &RemotePath) -> Result<Node, ApiError> {
        self.put_if(&path.as_directory(), Bytes::new(), &Attributes::default(), Precondition::Absent).await
    }

    /// Removes names from the user metadata, and keeps the others. A directory needs its trailing slash.
    pub async fn remove_metadata(&self, path: &RemotePath, names: &[&str]) -> Result<Node, ApiError> {
        let remove = names.iter().map(|name| (*name).to_owned()).collect();
        let update = api::MetadataUpdate { set: BTreeMap::new(), remove };
        let route = route(&api::UPDATE_METADATA).at(path.as_str()).json(&update);
        self.write_node(&route, Body::Json, Precondition::None).await
    }

    /// Sets names of the user metadata, and keeps the others. A directory needs its trailing slash. The result
    /// may already include another client's later change.
    ///
    /// # Errors
    /// Returns `Changed` if such a change has replaced the content that `condition` names.
    pub async fn update_metadata(
        &self,
        path: &RemotePath,
        set: &BTreeMap<String, String>,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let update = api::MetadataUpdate { set: set.clone(), remove: Vec::new() };
        let route = route(&api::UPDATE_METADATA).at(path.as_str()).json(&update);
        let node = self.write_node(&route, Body::Json, condition).await?;
        match condition {
            Precondition::Matches(etag) if node.etag != Some(etag) => {
                Err(ApiError::Changed { path: path.display() })
            }
            _ => Ok(node),
        }
    }

    /// Builds a file on the server from 1 to 256 parts, if `condition` holds.
    pub async fn compose(
        &self,
        path: &RemotePath,
        parts: &[Part],
        attributes: &Attributes,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let Attributes { content_type, metadata } = attributes.clone();
        let bytes = parts.iter().map(Part::size).fold(0, u64::saturating_add);
        let parts: Vec<_> = parts.iter().map(Part::to_json).collect();
        let request = api::ConcatRequest { path: path.as_str().to_owned(), parts, content_type, metadata };
        let read_time = Duration::from_secs(bytes / READ_BYTES_PER_SECOND_MIN);
        let route = route(&api::JOIN_FILES).json(&request).taking(read_time);
        let node = self.write_node(&route, Body::Json, condition).await?;
        Ok(Node { attributes: attributes.clone(), ..node })
    }

    async fn write_node(
        &self,
        route: &RawRoute,
        body: Body<'_>,
        condition: Precondition,
    ) -> Result<Node, ApiError> {
        let key = self.idempotency_key();
        self.with_retries(|| async {
            let request = self.request(route).header(IDEMPOTENCY_KEY, &key);
            let request = match condition {
                Precondition::None => request,
                Precondition::Absent => request.header(IF_NONE_MATCH, "*"),
                Precondition::Exists => request.header(IF_MATCH, "*"),
                Precondition::Matches(etag) => request.header(IF_MATCH, format!("\"{etag}\"")),
            };
            let response = match &body {
                Body::File(bytes, attributes) => {
                    let request = attributes.add_to(request).header(CONTENT_LENGTH, bytes.len());
                    self.send_buffered(request, bytes.clone()).await?
                }
                Body::Local(file, range, attributes) => {
                    let size = range.end.saturating_sub(range.start);
                    let request = attributes.add_to(request).header(CONTENT_LENGTH, size);
                    let send_time = Duration::from_secs(size / SEND_BYTES_PER_SECOND_MIN);
                    self.send_slow(request.body(stream_file(Arc::clone(file), range.clone())), send_time)
                        .await?
                }
                Body::Json => self.send_slow(request, route.processing_time).await?,
            };
            parse_json::<api::Entry>(route, &self.body(response, JSON_BYTES_MAX).await?).map(Node::from)
        })
        .await
    }
}
