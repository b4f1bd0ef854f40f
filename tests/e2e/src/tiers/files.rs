//! Stored files whose bytes and ETags can be checked later.

use bytes::Bytes;

use super::admin::Admin;
use crate::harness::{Api, Pattern};

/// A size that is too large to be staged in the metadata, but belongs to the small size class.
pub const SMALL_BYTES: u64 = 20_000;
/// A size in the large size class, so that such a file never shares a volume with a small one.
pub const LARGE_BYTES: u64 = 300_000;

#[derive(Clone)]
pub struct File {
    pub path: String,
    pub bytes: Bytes,
    pub etag: String,
}

impl File {
    pub async fn put(api: &Api, path: &str, bytes: Vec<u8>) -> Self {
        let bytes = Bytes::from(bytes);
        let etag = api.put(path, bytes.clone()).await.ok().etag();
        Self { path: path.to_owned(), bytes, etag }
    }

    /// Stores incompressible bytes, which differ for each seed and path.
    pub async fn random(api: &Api, seed: u64, path: &str, len: u64) -> Self {
        let seed = path.bytes().fold(seed, |seed, byte| seed.wrapping_mul(257).wrapping_add(byte.into()));
        Self::put(api, path, Pattern::new(seed, len).bytes()).await
    }

    /// Stores `count` random files in a directory.
    pub async fn many(api: &Api, seed: u64, directory: &str, count: u64, len: u64) -> Vec<Self> {
        let mut files = Vec::new();
        for n in 0..count {
            files.push(Self::random(api, seed, &format!("{directory}/{n}"), len).await);
        }
        files
    }

    /// The same file, under the path by which another tenant reaches it.
    pub fn for_other_tenant(&self) -> Self {
        Self { path: format!("tenant:default/{}", self.path), ..self.clone() }
    }
}

impl Admin {
    /// Reads each file once, and checks its bytes and ETag.
    pub async fn assert_intact(&self, files: &[File], context: &str) {
        self.assert_intact_for(&self.api(), files, context).await;
    }

    pub async fn assert_intact_for(&self, reader: &Api, files: &[File], context: &str) {
        for File { path, bytes, etag } in files {
            let response = reader.try_get(path).await;
            let response = response.unwrap_or_else(|e| panic!("{context}: {path}: {e:?}{}", self.state()));
            assert_eq!(response.status, 200, "{context}: {path}: {}{}", response.text(), self.state());
            assert!(response.body == bytes, "{context}: {path} has wrong contents{}", self.state());
            assert_eq!(response.etag(), *etag, "{context}: {path}");
        }
    }

    /// Checks that reading the file gives 503. The gateway retries for several seconds first.
    pub async fn assert_unavailable(&self, path: &str, context: &str) {
        let response = self.api().try_get(path).await;
        let response = response.unwrap_or_else(|e| panic!("{context}: {path}: {e:?}{}", self.state()));
        assert_eq!(response.status, 503, "{context}: {path}{}", self.state());
    }

    /// Deletes files, and checks that they are gone.
    pub async fn delete_files(&self, files: &[File]) {
        let api = self.api();
        for file in files {
            api.delete(&file.path).await.ok();
            api.get(&file.path).await.refused(404, "not_found");
        }
    }
}
