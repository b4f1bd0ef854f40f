//! Streams one version from the source to the target, which publishes it only after its bytes are verified.
//!
//! Where the bytes do not give the source's ETag, a second read takes its place.
//!
//! The target checks the source's MD5, and an upload is completed only if its parts give the source's ETag. Without
//! a checksum, an ETag that only looks like an MD5 cannot be told from damage in the source, so the copy is
//! *unverified*. The last pass finds it again by comparing the ETag of the copy with that of its original, so no
//! state is kept.

use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use hay_metadata::s3::{ETag, PART_NUMBER_MAX};
use hay_s3::checksum::multipart_etag;
use hay_s3::limits::PUT_BYTES_MAX;

use crate::attributes::{Attributes, content_length};
use crate::error::{Error, Result};
use crate::limits::PARTS_IN_FLIGHT;
use crate::plan::parts;
use crate::run::Run;
use crate::s3::{NewVersion, Resource};
use crate::settings::Bucket;
use crate::source::resource_of;
use crate::state::Upload;
use crate::version::Version;

/// Adds a copy of `original` on top of the target's version `current`, and returns the copy.
pub(crate) async fn copy(
    run: Run<'_>,
    bucket: &Bucket,
    key: &str,
    original: &Version,
    current: Option<&Version>,
) -> Result<Version> {
    let current_etag = current.and_then(|current| current.etag.as_deref());
    let new = NewVersion { object: Resource::object(&bucket.name, key), original, current_etag };
    let Some(attributes) = run.source.examine(bucket, key, original).await? else {
        return run.target.put_delete_marker(&new).await;
    };
    let etag = ETag::parse(&attributes.etag);
    let transfer = Transfer { run, object: resource_of(bucket, key, original), etag, attributes, new };
    let has_parts = etag.is_some_and(|etag| etag.parts > 0) && !key.ends_with('/');
    let copy = match has_parts || original.size > PUT_BYTES_MAX {
        true => Box::pin(transfer.in_parts(&bucket.name, key)).await?,
        false => Box::pin(transfer.whole()).await?,
    };
    if run.source.is_in_doubt(&transfer.object, &transfer.attributes, &copy).await? {
        run.reporter.unverified(&bucket.name, key, &original.id);
    }
    for text in transfer.attributes.differences {
        run.reporter.object_differs(&bucket.name, key, text);
    }
    Ok(copy)
}

/// Aborts an upload that the migration has started.
pub(crate) async fn abort(run: Run<'_>, upload: &Upload) -> Result<()> {
    run.target.abort_upload(&resource_of_upload(upload)).await?;
    run.state.remove_upload(upload)
}

fn resource_of_upload(upload: &Upload) -> Resource {
    Resource::object(&upload.bucket, &upload.key).with("uploadId", &upload.id)
}

fn corrupt() -> Error {
    Error::InvalidResponse(
        "the bytes from the source do not match its checksum or a second read; check the object there"
            .to_owned(),
    )
}

struct Transfer<'t> {
    run: Run<'t>,
    /// The version in the source.
    object: Resource,
    /// `None` if the source's ETag does not have S3's form.
    etag: Option<ETag>,
    attributes: Attributes,
    new: NewVersion<'t>,
}

impl Transfer<'_> {
    async fn whole(&self) -> Result<Version> {
        let range = 0..self.new.original.size;
        let claimed = self.etag.filter(|_| !self.attributes.has_opaque_etag && !range.is_empty());
        if let Some(etag) = claimed
            && let Some(copy) = self.put(&range, etag.digest).await?
        {
            return Ok(copy);
        }
        let md5 = self.md5(&range).await?;
        self.put(&range, md5).await?.ok_or_else(corrupt)
    }

    /// Returns `None`, and stores nothing, if the bytes do not have this MD5 and the source's checksum.
    async fn put(&self, range: &Range<u64>, md5: [u8; 16]) -> Result<Option<Version>> {
        let body = self.run.source.reader.stream(&self.object, &self.attributes.etag, range).await?;
        let copy = match self.run.target.put_object(&self.new, &self.attributes, md5, body).await {
            Err(error) if error.code() == "BadDigest" => return Ok(None),
            result => result?,
        };
        self.run.reporter.copied(copy.size);
        Ok(Some(copy))
    }

    async fn in_parts(&self, bucket: &str, key: &str) -> Result<Version> {
        let id = self.run.target.create_upload(&self.new.object, &self.attributes).await?;
        let upload = Upload { bucket: bucket.to_owned(), key: key.to_owned(), id };
        self.run.state.add_upload(&upload)?;
        let result = self.fill(&resource_of_upload(&upload)).await;
        match &result {
            Ok(_) => self.run.state.remove_upload(&upload)?,
            // The next run aborts it.
            Err(error) if error.is_fatal() => {}
            Err(_) => abort(self.run, &upload).await?,
        }
        result
    }

    async fn fill(&self, upload: &Resource) -> Result<Version> {
        let original = self.original_parts().await?;
        let ranges = original.unwrap_or_else(|| parts::even(self.new.original.size));
        let copies = ranges.iter().zip(1..).map(|(range, number)| self.part(upload, number, range));
        let etags: Vec<ETag> = stream::iter(copies).buffered(PARTS_IN_FLIGHT).try_collect().await?;
        if Some(multipart_etag(&etags)) != self.etag {
            for (range, etag) in ranges.iter().zip(&etags) {
                if self.md5(range).await? != etag.digest {
                    return Err(corrupt());
                }
            }
        }
        self.run.target.complete_upload(&self.new, upload, &etags).await
    }

    /// Returns `None` if the source does not reveal the parts.
    async fn original_parts(&self) -> Result<Option<Vec<Range<u64>>>> {
        let size = self.new.original.size;
        let count = self.etag.map_or(0, |etag| etag.parts).min(PART_NUMBER_MAX);
        if count == 1 {
            return Ok(parts::original(size, &[size]));
        }
        let part_size = |number| self.part_size(number);
        match stream::iter(1..=count).map(part_size).buffered(PARTS_IN_FLIGHT).try_collect::<Vec<_>>().await {
            Ok(sizes) => Ok(parts::original(size, &sizes)),
            Err(error) if error.status().is_some() && !error.is_transient() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn part_size(&self, number: u16) -> Result<u64> {
        let reader = &self.run.source.reader;
        let part = self.object.with("partNumber", &number.to_string());
        let mut size = content_length(&reader.head(&part).await?);
        // SeaweedFS ignores the number in a HEAD request.
        if size == Some(self.new.original.size) {
            size = content_length(&reader.head_by_get(&part).await?);
        }
        Ok(size.unwrap_or_default())
    }

    async fn part(&self, upload: &Resource, number: usize, range: &Range<u64>) -> Result<ETag> {
        let size = range.end - range.start;
        let attempt = async || {
            let body = self.run.source.reader.stream(&self.object, &self.attributes.etag, range).await?;
            self.run.target.put_part(upload, number, size, body).await
        };
        let mut failures = 0;
        loop {
            match attempt().await {
                Err(error) => self.run.environment.back_off(error, &mut failures).await?,
                Ok(etag) => {
                    self.run.reporter.copied(size);
                    return Ok(etag);
                }
            }
        }
    }

    async fn md5(&self, range: &Range<u64>) -> Result<[u8; 16]> {
        let mut failures = 0;
        loop {
            match self.run.source.reader.md5(&self.object, &self.attributes.etag, range).await {
                Err(error) => self.run.environment.back_off(error, &mut failures).await?,
                digest => return digest,
            }
        }
    }
}
