//! Listings of objects, versions and uploads.

use hay_common::ids::UploadId;
use serde::{Deserialize, Serialize};

use super::{ETag, STANDARD_CLASS, StoredHeader, VersionId, storage_class};

/// Selects a page of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyRange {
    pub prefix: String,
    /// Empty for none.
    pub delimiter: String,
    /// Only keys and common prefixes that sort after this are listed.
    pub after: String,
    /// Maximum number of items, including common prefixes.
    pub limit: u32,
}

/// A listing query. With an id, the page starts with the items of the key [`KeyRange::after`] that follow the
/// one with that id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingRead {
    Objects(KeyRange),
    Versions(KeyRange, Option<VersionId>),
    Uploads(KeyRange, Option<UploadId>),
}

/// What a listing shows of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedObject {
    pub size: u64,
    /// In ms since the Unix epoch.
    pub modified_ms: u64,
    /// `None` for an imported file that the caller may not read.
    pub etag: Option<ETag>,
}

/// An item of a listing, without its key. Times are in ms since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listed {
    CommonPrefix,
    Object(ListedObject),
    Version {
        id: VersionId,
        is_latest: bool,
        object: ListedObject,
    },
    DeleteMarker {
        id: VersionId,
        is_latest: bool,
        modified_ms: u64,
    },
    /// `initiator` is a canonical id.
    Upload {
        id: UploadId,
        initiator: String,
        initiated_ms: u64,
    },
    /// An object, version or upload with a storage class other than the standard one.
    InClass(String, Box<Listed>),
}

impl Listed {
    /// Adds the storage class that these stored headers name, if any.
    #[must_use]
    pub fn with_class(self, headers: &[(StoredHeader, String)]) -> Self {
        match storage_class(headers) {
            Some(class) => Self::InClass(class.to_owned(), Box::new(self)),
            None => self,
        }
    }

    /// Separates an item from its storage class.
    pub fn split_class(&self) -> (&Self, &str) {
        match self {
            Self::InClass(class, item) => (item, class),
            item => (item, STANDARD_CLASS),
        }
    }
}

/// One page of a listing, in key order. It can be short, or even empty, although more pages follow.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListingReply {
    /// The name of the bucket's tenant.
    pub owner: String,
    /// The keys of all items, concatenated to save an allocation for each.
    keys: String,
    /// Each item with the length of its key in bytes.
    items: Vec<(usize, Listed)>,
    /// If set, the next page starts after this key or common prefix. See also [`ListingReply::next_item`].
    pub next: Option<String>,
}

impl ListingReply {
    /// The default and the maximum number of items in a page, as in S3. It bounds a reply to about 1 MiB.
    pub const ITEMS_MAX: u32 = 1_000;

    /// Appends an item.
    pub fn push(&mut self, key: &str, item: Listed) {
        self.keys.push_str(key);
        self.items.push((key.len(), item));
    }

    /// The number of items, including common prefixes.
    pub fn count(&self) -> usize {
        self.items.len()
    }

    /// The total length of the items' keys.
    pub fn key_bytes(&self) -> usize {
        self.keys.len()
    }

    /// The items with their keys.
    pub fn items(&self) -> impl Iterator<Item = (&str, &Listed)> {
        let mut rest = self.keys.as_str();
        self.items.iter().map_while(move |(length, item)| {
            let key;
            (key, rest) = rest.split_at_checked(*length)?;
            Some((key, item))
        })
    }

    /// The item after which the next page starts, if any. Its key may have further versions or uploads.
    pub fn next_item(&self) -> Option<&Listed> {
        self.last().filter(|(key, _)| self.next.as_deref() == Some(key)).map(|(_, item)| item.split_class().0)
    }

    /// The last item with its key.
    pub fn last(&self) -> Option<(&str, &Listed)> {
        let (length, item) = self.items.last()?;
        Some((self.keys.get(self.keys.len().checked_sub(*length)?..)?, item))
    }
}
