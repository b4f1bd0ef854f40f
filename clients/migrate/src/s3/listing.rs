//! Lists buckets, and the versions in a bucket key by key.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::Path;

use futures::{Stream, stream};
use hay_s3::time::parse_iso8601;
use hay_s3::xml::Element;

use super::page::{Item, Marker, Page};
use super::reader::Reader;
use super::request::Resource;
use super::sorter::Sorter;
use crate::error::{Error, Result};
use crate::limits::{BUCKETS_MAX, KEY_VERSIONS_MAX, SORT_VERSIONS};
use crate::version::{History, NULL_ID, Version};

/// The result of ListBuckets.
#[derive(Debug, Default)]
pub(crate) struct BucketList {
    pub owner_id: String,
    /// The creation time of each bucket.
    pub created_ms: BTreeMap<String, Option<u64>>,
}

impl BucketList {
    pub async fn read(reader: &Reader) -> Result<Self> {
        let mut list = Self::default();
        let mut resource = Resource::new("");
        loop {
            let page = Element::parse(&reader.document(&resource).await?, "ListAllMyBucketsResult")
                .map_err(|_| invalid("it is not a list of buckets; check that the URL names the S3 port"))?;
            if let Some(owner) = page.child("Owner")? {
                list.owner_id = owner.text_of("ID")?.unwrap_or_default().to_owned();
            }
            let count_before = list.created_ms.len();
            for bucket in page.all("Buckets").flat_map(|buckets| buckets.all("Bucket")) {
                let created_ms = bucket.text_of("CreationDate")?.and_then(parse_iso8601);
                list.created_ms.insert(bucket.required("Name")?.text.clone(), created_ms);
            }
            let Some(token) = page.text_of("ContinuationToken")?.filter(|token| !token.is_empty()) else {
                return Ok(list);
            };
            if !(count_before + 1..BUCKETS_MAX).contains(&list.created_ms.len()) {
                return Err(invalid(&format!("the list does not end within {BUCKETS_MAX} buckets")));
            }
            resource = Resource::new("").with("continuation-token", token);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListingKind {
    /// ListObjectsV2, because stores without versioning lack ListObjectVersions.
    Objects,
    /// ListObjectVersions of a store that lists each key's versions and delete markers in their order.
    Versions,
    /// ListObjectVersions of a store that may list the delete markers apart from the versions.
    SeparatedVersions,
}

/// A listing in progress. It holds one page and one key's versions.
pub(crate) struct Listing<'r> {
    reader: &'r Reader,
    kind: ListingKind,
    first_page: Resource,
    next_page: Option<Resource>,
    items: VecDeque<Item>,
    sorter: Option<Sorter>,
}

impl<'r> Listing<'r> {
    pub fn new(reader: &'r Reader, kind: ListingKind, bucket: &str, prefix: &str) -> Self {
        let resource = match kind {
            ListingKind::Objects => Resource::new(bucket).with("list-type", "2"),
            _ => Resource::new(bucket).subresource("versions"),
        };
        let first_page = resource.with("encoding-type", "url").with("prefix", prefix);
        Self {
            reader,
            kind,
            next_page: Some(first_page.clone()),
            first_page,
            items: VecDeque::new(),
            sorter: None,
        }
    }

    /// Reads the whole listing into temporary files. `progress` gets the number of versions read.
    pub async fn sort(&mut self, directory: &Path, progress: impl Fn(u64)) -> Result<()> {
        let mut sorter = Sorter::new(directory);
        let mut count = 0;
        while let Some(page) = self.next_page.take() {
            self.read_page(page).await?;
            progress((count + self.items.len()) as u64);
            if self.items.len() >= SORT_VERSIONS || self.next_page.is_none() {
                count += self.items.len();
                sorter.add(std::mem::take(&mut self.items).into())?;
            }
        }
        self.sorter = Some(sorter);
        Ok(())
    }

    /// Returns the next key without consuming it.
    pub async fn peek(&mut self) -> Result<Option<&str>> {
        if let Some(sorter) = self.sorter.as_mut().filter(|_| self.items.is_empty()) {
            self.items.extend(sorter.next()?);
        }
        while let Some(page) = self.next_page.take_if(|_| self.items.is_empty()) {
            self.read_page(page).await?;
            self.items.make_contiguous().sort_by(|first, second| first.key.cmp(&second.key));
        }
        Ok(self.items.front().map(|item| item.key.as_str()))
    }

    /// Returns the versions of `key`, oldest first, if that is the next key.
    pub async fn take(&mut self, key: &str) -> Result<Vec<Version>> {
        let versions = self.versions_of(key).await?;
        // Listings are merged by key, so one that comes late would look deleted.
        match self.peek().await?.filter(|next| *next < key) {
            Some(next) => {
                Err(invalid(&format!("the store lists {next:?} after {key:?}, which is not S3's order")))
            }
            None => Ok(versions),
        }
    }

    /// Returns the keys in whatever order the store has.
    pub fn into_stream(self) -> impl Stream<Item = Result<History<Version>>> {
        stream::try_unfold(self, |mut listing| async move {
            Ok::<_, Error>(listing.next().await?.map(|history| (history, listing)))
        })
    }

    async fn next(&mut self) -> Result<Option<History<Version>>> {
        let Some(key) = self.peek().await?.map(str::to_owned) else { return Ok(None) };
        Ok(Some(History { versions: self.versions_of(&key).await?, key }))
    }

    async fn versions_of(&mut self, key: &str) -> Result<Vec<Version>> {
        let mut items = Vec::new();
        while self.peek().await? == Some(key) {
            if items.len() == KEY_VERSIONS_MAX {
                return Err(Error::Refused(format!(
                    "key {key:?} has more than {KEY_VERSIONS_MAX} versions; delete some"
                )));
            }
            items.extend(self.items.pop_front());
        }
        Ok(oldest_first(items, self.kind))
    }

    async fn read_page(&mut self, page: Resource) -> Result<()> {
        self.add_page(&self.reader.document(&page).await?)?;
        if self.next_page == Some(page) { Err(invalid("a listing does not advance")) } else { Ok(()) }
    }

    fn add_page(&mut self, document: &[u8]) -> Result<()> {
        let page = match self.kind {
            ListingKind::Objects => Page::of_objects(document)?,
            _ => Page::of_versions(document)?,
        };
        self.items.extend(page.items);
        self.next_page = page.next.map(|marker| self.page_after(&marker));
        Ok(())
    }

    fn page_after(&self, marker: &Marker) -> Resource {
        match marker {
            Marker::Token(token) => self.first_page.with("continuation-token", token),
            Marker::Key { key, version_id } => {
                // MinIO sends no marker after a null version, and would skip the key's older versions.
                let last_id = self.items.back().map(|last| last.version.id.as_str());
                let resource = self.first_page.with("key-marker", key);
                match version_id.as_deref().or(last_id.filter(|id| *id == NULL_ID)) {
                    Some(id) => resource.with("version-id-marker", id),
                    None => resource,
                }
            }
        }
    }
}

fn oldest_first(mut items: Vec<Item>, kind: ListingKind) -> Vec<Version> {
    // A store starts a key again if the version at the end of a page has been deleted.
    items.reverse();
    let mut ids = HashSet::new();
    items.retain(|item| ids.insert(item.version.id.clone()));
    if kind == ListingKind::SeparatedVersions {
        let runs =
            items.chunk_by(|a, b| a.version.is_delete_marker() == b.version.is_delete_marker()).count();
        if runs > 1 {
            items.sort_by_key(|item| item.version.modified_ms);
        }
        items.sort_by_key(|item| item.is_latest);
    }
    items.into_iter().map(|item| item.version).collect()
}

fn invalid(cause: &str) -> Error {
    Error::InvalidResponse(cause.to_owned())
}
