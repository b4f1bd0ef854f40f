//! The reference model of one bucket's versions and uploads.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::model::Chunk;
use hay_metadata::s3::{UploadRef, VersionId, Versioning};

/// The data of a version or a part.
#[derive(Debug, Clone)]
pub(super) struct Data {
    /// Copies of an object have the same value. They share a manifest, which holds its references once.
    pub(super) origin: u128,
    pub(super) chunks: Vec<Chunk>,
    pub(super) part_sizes: Vec<u64>,
}

impl Data {
    pub(super) fn size(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
    }
}

pub(super) struct Upload {
    pub(super) name: UploadRef,
    pub(super) parts: BTreeMap<u16, Data>,
    pub(super) expires_ms: u64,
    pub(super) has_loan: bool,
}

impl Upload {
    pub(super) fn size(&self) -> u64 {
        self.parts.values().map(Data::size).sum()
    }
}

/// A change that a write would make, as far as it affects what uploads borrow.
#[derive(Clone, Copy)]
pub(super) enum Write<'k> {
    /// Chunks that belong to no upload.
    Chunks,
    Object {
        key: &'k str,
        size: u64,
    },
    /// The upload with this index would have `size` bytes.
    Part {
        index: usize,
        size: u64,
    },
    /// The oldest upload would become an object of this size.
    Completion {
        key: &'k str,
        size: u64,
    },
}

/// The reference model of the bucket.
#[derive(Default)]
pub(super) struct Model {
    pub(super) versioning: Versioning,
    /// Each key's versions, oldest first. A delete marker has no data.
    pub(super) versions: BTreeMap<&'static str, Vec<(VersionId, Option<Data>)>>,
    pub(super) folders: BTreeSet<&'static str>,
    pub(super) uploads: Vec<Upload>,
}

impl Model {
    pub(super) fn current(&self, key: &str) -> Option<&Data> {
        self.versions.get(key)?.last()?.1.as_ref()
    }

    pub(super) fn all_versions(&self) -> Vec<(&'static str, VersionId, Option<Data>)> {
        let mut all = Vec::new();
        for (key, versions) in &self.versions {
            all.extend(versions.iter().rev().map(|(id, data)| (*key, *id, data.clone())));
        }
        all
    }

    pub(super) fn all_data(&self) -> impl Iterator<Item = &Data> {
        let of_versions = self.versions.values().flatten().filter_map(|(_, data)| data.as_ref());
        of_versions.chain(self.uploads.iter().flat_map(|upload| upload.parts.values()))
    }

    /// The bytes that a new version of `key` frees.
    pub(super) fn replaced_bytes(&self, key: &str) -> u64 {
        let mut versions = self.versions.get(key).into_iter().flatten();
        let null = versions.find(|(id, _)| *id == VersionId::Null && self.versioning != Versioning::Enabled);
        null.and_then(|(_, data)| data.as_ref()).map_or(0, Data::size)
    }

    /// The size of the current version of `key`, unless a write would keep it.
    pub(super) fn lendable_bytes(&self, key: &str) -> u64 {
        match self.versions.get(key).and_then(|versions| versions.last()) {
            Some((VersionId::Null, _)) => self.replaced_bytes(key),
            _ => 0,
        }
    }

    /// What the uploads would borrow after a write under a quota.
    pub(super) fn borrowed_after(&self, write: Write<'_>) -> u64 {
        let mut by_key = BTreeMap::<&str, u64>::new();
        for (upload_index, upload) in self.uploads.iter().enumerate() {
            let upload_key = upload.name.key.as_str();
            let wanted = match write {
                Write::Part { index, size } if index == upload_index => size,
                Write::Completion { .. } if upload_index == 0 => 0,
                _ if upload.has_loan => upload.size(),
                _ => 0,
            };
            let lendable = match write {
                _ if self.versioning == Versioning::Enabled => 0,
                Write::Object { key, size } | Write::Completion { key, size } if key == upload_key => size,
                _ => self.lendable_bytes(upload_key),
            };
            let largest = by_key.entry(upload_key).or_default();
            *largest = wanted.min(lendable).max(*largest);
        }
        by_key.values().sum()
    }

    pub(super) fn remove(&mut self, key: &'static str, version: VersionId) {
        self.versions.entry(key).or_default().retain(|(id, _)| *id != version);
    }
}
