//! The store that is migrated. It has only a [`Reader`], so nothing can write to it.

use std::collections::BTreeSet;
use std::pin::pin;

use bytes::Bytes;
use futures::TryStreamExt;
use hay_common::clock::SharedClock;
use hay_common::date::rfc3339;
use hay_common::limits::S3_KEY_BYTES_MAX;
use hay_metadata::s3::{Tags, Versioning};
use hay_s3::key_file::KeyPair;
use hay_s3::limits::CLOCK_SKEW_MS_MAX;
use hay_s3::xml::Element;
use http::HeaderMap;
use serde_json::Value;

use crate::attributes::{Attributes, describes};
use crate::error::{Error, Result};
use crate::hidden;
use crate::protection::Protection;
use crate::s3::{BucketList, Endpoint, Environment, Listing, ListingKind, Reader, Resource};
use crate::settings::{Bucket, COPIED, Dialect, UNSUPPORTED, is_unset};
use crate::version::Version;

/// The owner of every bucket in MinIO. Unlike the header `Server`, it passes through proxies.
const MINIO_OWNER_ID: &str = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4";

pub(crate) struct Source {
    pub reader: Reader,
    pub url: String,
    pub key_id: String,
    pub dialect: Dialect,
    pub buckets: BucketList,
    pub clock: SharedClock,
}

/// Names a version in the source. A store without versioning may refuse even the id `null`.
pub(crate) fn resource_of(bucket: &Bucket, key: &str, version: &Version) -> Resource {
    let object = Resource::object(&bucket.name, key);
    if bucket.versioning == Versioning::Off { object } else { object.version(&version.id) }
}

impl Source {
    pub async fn connect(endpoint: Endpoint, key: KeyPair, environment: Environment) -> Result<Self> {
        let url = endpoint.url().to_owned();
        let key_id = key.id.clone();
        let clock = environment.clock.clone();
        let reader = Reader::new("source", endpoint, key, environment)?;
        let buckets = BucketList::read(&reader).await?;
        let dialect = if buckets.owner_id == MINIO_OWNER_ID { Dialect::Minio } else { Dialect::Aws };
        Ok(Self { reader, url, key_id, dialect, buckets, clock })
    }

    /// Reads a bucket's settings. One that cannot be read is an error, since it may be a lock or encryption.
    pub async fn bucket(&self, name: &str) -> Result<Bucket> {
        let resource = Resource::new(name);
        let read = async |setting| match self.reader.setting(&resource, setting).await {
            Ok(document) => Ok(document.filter(|document| !is_unset(document))),
            Err(error) => Err(error.about(format!("cannot read the setting `{setting}` of bucket {name}"))),
        };
        let mut bucket = Bucket { name: name.to_owned(), ..Bucket::default() };
        if let Some(document) = read("versioning").await? {
            bucket.add_versioning(&document)?;
        }
        for (setting, kind) in COPIED {
            if let Some(document) = read(setting).await? {
                bucket.add_setting(setting, kind, &document, self.dialect)?;
            }
        }
        for (setting, root) in UNSUPPORTED {
            if let Ok(Some(document)) = read(setting).await
                && Element::parse(&document, root).is_ok()
            {
                bucket
                    .left_out
                    .push(format!("the setting `{setting}` is not copied: Haystore does not have it"));
            }
        }
        if self.dialect == Dialect::Minio {
            match self.quota_bytes(name).await {
                Ok(bytes) => bucket.quota_bytes = bytes,
                Err(error) if error.status() == Some(404) => {}
                Err(error) => bucket.left_out.push(format!("a quota, if it has one, is not copied: {error}")),
            }
        }
        Ok(bucket)
    }

    async fn quota_bytes(&self, bucket: &str) -> Result<Option<u64>> {
        let resource = Resource::new("minio/admin/v3/get-bucket-quota").with("bucket", bucket);
        let quota: Value = serde_json::from_slice(&self.reader.document(&resource).await?)
            .map_err(|error| Error::InvalidResponse(error.to_string()))?;
        // Older releases have only the second field.
        Ok(["size", "quota"].iter().filter_map(|field| quota.get(field)?.as_u64()).find(|bytes| *bytes > 0))
    }

    /// Returns what `mc admin cluster iam export` would write.
    pub async fn iam_export(&self) -> Result<Bytes> {
        self.reader.document(&Resource::new("minio/admin/v3/export-iam")).await
    }

    pub fn list(&self, bucket: &Bucket, prefix: &str) -> Listing<'_> {
        let kind = match bucket.versioning {
            Versioning::Off => ListingKind::Objects,
            _ => ListingKind::SeparatedVersions,
        };
        Listing::new(&self.reader, kind, &bucket.name, prefix)
    }

    /// Checks that the target can store a listed version, and returns its attributes. A delete marker has none.
    pub async fn examine(&self, bucket: &Bucket, key: &str, version: &Version) -> Result<Option<Attributes>> {
        if key.len() > S3_KEY_BYTES_MAX || key.contains('\0') {
            return Err(Error::NotCopyable(format!(
                "its key has a NUL, or more than {S3_KEY_BYTES_MAX} bytes"
            )));
        }
        if key.ends_with('/') && version.size > 0 {
            return Err(Error::NotCopyable("its key ends in a slash, but it has data".to_owned()));
        }
        if version.modified_ms > self.clock.wall_ms().saturating_add(CLOCK_SKEW_MS_MAX) {
            return Err(Error::NotCopyable(format!(
                "its time {} is in the future; write it again in the source",
                rfc3339(version.modified_ms)
            )));
        }
        if version.is_delete_marker() {
            return Ok(None);
        }
        self.attributes(bucket, key, version).await.map(Some)
    }

    /// Reads the attributes of a listed object, and checks that the target can store them.
    pub async fn attributes(&self, bucket: &Bucket, key: &str, version: &Version) -> Result<Attributes> {
        let object = resource_of(bucket, key, version);
        let response = match self.reader.head(&object).await {
            Ok(response) if describes(&response, version) => response,
            Ok(_) => return Err(Error::SourceChanged),
            Err(error) => return Err(self.explain(&object, error).await),
        };
        // Other stores may count the tags only in the response to GET.
        let is_untagged = self.dialect == Dialect::Minio && !response.contains_key("x-amz-tagging-count");
        let tags = if is_untagged { Tags::new() } else { self.reader.tags(&object).await? };
        Attributes::parse(&response, tags)
    }

    /// Whether `copy` casts doubt on the bytes of `object`, which has these attributes.
    pub async fn is_in_doubt(
        &self,
        object: &Resource,
        attributes: &Attributes,
        copy: &Version,
    ) -> Result<bool> {
        let is_contradicted = attributes.is_contradicted_by(copy);
        if !is_contradicted || !attributes.etag.ends_with("-1") {
            return Ok(is_contradicted);
        }
        // Some stores give this suffix to an object for which they have no MD5. Only a real upload has parts.
        match self.reader.head(&object.with("partNumber", "1")).await {
            Ok(response) => Ok(response.contains_key("x-amz-mp-parts-count")),
            Err(error) if error.status().is_some() && !error.is_transient() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn explain(&self, object: &Resource, head_error: Error) -> Error {
        match head_error.status() {
            Some(404 | 405) => Error::SourceChanged,
            Some(400 | 403) => match self.reader.head_by_get(object).await.err() {
                Some(Error::Response { status: 400, message, .. })
                    if message.to_lowercase().contains("encrypt") =>
                {
                    Error::NotCopyable(
                        "it is encrypted with a customer's key (SSE-C); copy it with that key".to_owned(),
                    )
                }
                other => other.unwrap_or(head_error),
            },
            _ => head_error,
        }
    }

    /// Reads a version's locks. HEAD would omit them silently if the key may not read them.
    pub async fn protection(&self, bucket: &Bucket, key: &str, version: &Version) -> Result<Protection> {
        let object = resource_of(bucket, key, version);
        let retention = self.reader.setting(&object, "retention").await?.filter(|found| !is_unset(found));
        let legal_hold = self.reader.setting(&object, "legal-hold").await?.filter(|found| !is_unset(found));
        Protection::parse(retention.as_deref(), legal_hold.as_deref(), self.clock.wall_ms())
    }

    /// Returns the keys that MinIO does not list because of the object `key`.
    pub async fn hidden_below(&self, bucket: &Bucket, key: &str) -> Result<BTreeSet<String>> {
        let mut stored = BTreeSet::new();
        for glob in hidden::globs_below(key) {
            let search = Resource::new("minio/admin/v3/inspect-data").with("file", &glob);
            let response = self.reader.document(&search.with("volume", &bucket.name)).await?;
            stored.extend(hidden::keys_below(&bucket.name, key, &response)?);
        }
        // MinIO does list a key that is in another erasure set than `key`. A longer prefix could also reveal keys
        // that a pass never sees.
        let prefix = format!("{key}/");
        let mut listed = pin!(self.list(bucket, &prefix).into_stream());
        while !stored.is_empty()
            && let Some(history) = listed.try_next().await?
        {
            stored.remove(&history.key);
        }
        Ok(stored)
    }

    /// Returns the headers of an object that is no longer listed, if it can still be read.
    pub async fn find(&self, bucket: &Bucket, key: &str, version: &Version) -> Result<Option<HeaderMap>> {
        match self.reader.head(&resource_of(bucket, key, version)).await {
            Ok(response) => Ok(Some(response)),
            Err(error) if matches!(error.status(), Some(404 | 405)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
