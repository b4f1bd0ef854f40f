//! Writes and reads one cluster's encrypted objects.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_bucket::{Access, Bucket, BucketConfig, Patience};
use hay_common::clock::SharedClock;
use hay_common::ids::ContentHash;
use hay_common::offsite::{ObjectId, Placement};
use hay_common::random::SharedRandom;
use hay_metadata::offsite::PlacedContent;

use crate::cipher::{OffsiteKey, data_name, extent, frames};
use crate::error::{OffsiteError, blocking};
use crate::stream::part_name;

/// A cluster's off-site copy. Cheap to clone.
#[derive(Clone)]
pub struct Repository {
    pub config: Arc<BucketConfig>,
    pub key: OffsiteKey,
    pub(crate) bucket: Arc<Bucket>,
    random: SharedRandom,
}

impl fmt::Debug for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bucket.fmt(f)
    }
}

/// The sizes of the data objects.
pub struct DataListing(pub BTreeMap<ObjectId, u64>);

impl DataListing {
    /// Fails if the content's object is missing or too short.
    pub fn check(&self, content: &PlacedContent) -> Result<(), OffsiteError> {
        let cause = match self.0.get(&content.placement.object) {
            Some(bytes) if *bytes >= extent(content).end => return Ok(()),
            Some(_) => "is truncated",
            None => "is missing",
        };
        Err(OffsiteError::Damaged { name: data_name(content.placement.object), cause })
    }
}

impl Repository {
    /// Checks the settings and reads the credentials. It sends no request.
    pub fn connect(
        mut config: BucketConfig,
        access: Access,
        patience: Option<Patience>,
        key: OffsiteKey,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Self, OffsiteError> {
        // The settings are stored for processes with another working directory.
        if let Some(directory) = config.directory() {
            config.url =
                format!("file://{}", std::path::absolute(directory).map_err(OffsiteError::other)?.display());
        }
        let bucket = Bucket::connect_offsite(&config, access, patience, key.cluster, clock)?;
        Ok(Self { config: Arc::new(config), key, bucket, random })
    }

    /// See [`Bucket::expect_objects`].
    pub fn expect_objects(&self) {
        self.bucket.expect_objects();
    }

    /// See [`Bucket::check_writable`].
    pub fn check_writable(&self) -> Result<(), OffsiteError> {
        Ok(self.bucket.check_writable()?)
    }

    /// Uploads a tiny object that no point needs. See [`Bucket::probe_immutable`].
    pub async fn probe(&self, point: u32) -> Result<(), OffsiteError> {
        let name = part_name(self.new_id(point), 0);
        let object = self.key.encrypt(&name, self.random.u128(), &[])?;
        Ok(self.bucket.probe_immutable(name, object).await?)
    }

    /// The number of metadata objects, including probes, that were written for the points after `point`.
    pub async fn count_parts_after(&self, point: u32) -> Result<usize, OffsiteError> {
        let first = format!("{:010}", point.saturating_add(1));
        Ok(self.bucket.list_after("metadata", &first).await?.len())
    }

    pub(crate) fn new_id(&self, point: u32) -> ObjectId {
        let mut nonce = [0; 12];
        self.random.fill(&mut nonce);
        ObjectId { point, nonce }
    }

    async fn create(&self, name: &str, object: Bytes) -> Result<bool, OffsiteError> {
        let bytes = object.len() as u64;
        let is_new = self.bucket.create(name, object).await?;
        metrics::counter!("hay_filer_offsite_uploaded_bytes_total").increment(bytes);
        Ok(is_new)
    }

    /// Stores a point or a part. Returns false if it exists.
    pub(crate) async fn put(&self, name: String, plain: Vec<u8>) -> Result<bool, OffsiteError> {
        let key = self.key.clone();
        let salt = self.random.u128();
        let bound_name = name.clone();
        let object = blocking(move || key.encrypt(&bound_name, salt, &plain)).await?;
        self.create(&name, object).await
    }

    /// Starts to read a point or a part. The read continues while the caller is busy with an earlier one.
    pub(crate) fn get(
        &self,
        name: String,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Bytes, OffsiteError>> + use<> {
        let (bucket, key) = (self.bucket.clone(), self.key.clone());
        let task = tokio::spawn(async move {
            let read = bucket
                .read(&name, bytes_max as u64)
                .await
                .map_err(|error| OffsiteError::of_read(&name, error));
            key.decrypt(&name, read?.unwrap_or_default().into(), bytes_max)
        });
        async { task.await.map_err(OffsiteError::other)? }
    }

    /// Stores contents in one new object, and returns their placements in order. `point` is the next point's number.
    pub async fn put_contents(
        &self,
        point: u32,
        contents: Vec<(ContentHash, Bytes)>,
    ) -> Result<Vec<Placement>, OffsiteError> {
        if contents.is_empty() {
            return Ok(Vec::new());
        }
        let (key, id) = (self.key.clone(), self.new_id(point));
        let (object, placements) = blocking(move || key.encrypt_contents(id, contents)).await?;
        self.create(&data_name(id), object).await?;
        Ok(placements)
    }

    async fn fetch(&self, object: ObjectId, span: Range<u64>) -> Result<Bytes, OffsiteError> {
        let name = data_name(object);
        self.bucket.read_range(&name, span).await.map_err(|error| OffsiteError::of_read(&name, error))
    }

    /// Reads a range of a content, which is clipped to the content's end.
    pub async fn read(&self, content: &PlacedContent, range: Range<u32>) -> Result<Bytes, OffsiteError> {
        let range = range.start..range.end.min(content.stored_bytes);
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let span = frames(content, &range);
        let fetched = self.fetch(content.placement.object, span.clone()).await?;
        self.key.decrypt_content(content, &range, span.start, &fetched)
    }

    /// Reads contents of one object with one request. They must be in the object's order. Damage is reported
    /// for each content.
    pub async fn read_all(
        &self,
        contents: Vec<PlacedContent>,
    ) -> Result<Vec<Result<Bytes, OffsiteError>>, OffsiteError> {
        let (Some(first), Some(last)) = (contents.first(), contents.last()) else { return Ok(Vec::new()) };
        let (key, start) = (self.key.clone(), extent(first).start);
        let fetched = match self.fetch(first.placement.object, start..extent(last).end).await {
            Err(damage @ OffsiteError::Damaged { .. }) => return Ok(vec![Err(damage); contents.len()]),
            other => other?,
        };
        let decrypt = move |content: PlacedContent| {
            key.decrypt_content(&content, &(0..content.stored_bytes), start, &fetched)
        };
        blocking(move || Ok(contents.into_iter().map(decrypt).collect())).await
    }

    pub async fn list_data(&self) -> Result<DataListing, OffsiteError> {
        let listed = self.bucket.list_after("data", "").await?;
        Ok(DataListing(
            listed.iter().filter_map(|object| Some((ObjectId::parse(&object.name)?, object.bytes))).collect(),
        ))
    }
}
