//! Merges a bucket's two listings and its version map by key.

use hay_metadata::s3::Versioning;

use crate::error::Result;
use crate::limits::BATCH_VERSIONS;
use crate::plan::KeyState;
use crate::run::Run;
use crate::s3::{Listing, ListingKind};
use crate::settings::{Bucket, Dialect};
use crate::state::MapReader;
use crate::version::Version;

pub(crate) struct Merge<'m> {
    run: Run<'m>,
    bucket: &'m Bucket,
    source: Listing<'m>,
    /// The source's current objects, as a check: SeaweedFS can skip keys between two pages of versions.
    current: Option<Listing<'m>>,
    target: Listing<'m>,
    pub map: MapReader,
}

impl<'m> Merge<'m> {
    pub async fn open(run: Run<'m>, bucket: &'m Bucket) -> Result<Self> {
        let mut source = run.source.list(bucket, "");
        let mut current = None;
        if run.source.dialect != Dialect::Minio {
            let progress = |count| run.reporter.step("listing", &bucket.name, count);
            source.sort(run.state.path(), progress).await?;
            if bucket.versioning != Versioning::Off {
                let objects = Listing::new(&run.source.reader, ListingKind::Objects, &bucket.name, "");
                current.insert(objects).sort(run.state.path(), progress).await?;
            }
        }
        let target = Listing::new(&run.target.reader, ListingKind::Versions, &bucket.name, "");
        let map = MapReader::open(&run.state.map_path(&bucket.name))?;
        Ok(Self { run, bucket, source, current, target, map })
    }

    pub async fn has_source_become_empty(&mut self) -> Result<bool> {
        Ok(self.map.peek().is_some() && self.source.peek().await?.is_none())
    }

    /// Returns an empty batch at the end.
    pub async fn next_batch(&mut self) -> Result<Vec<KeyState>> {
        let mut batch = Vec::new();
        let mut versions = 0;
        while versions < BATCH_VERSIONS
            && let Some(key) = self.next_key().await?
        {
            let source = self.take_source(&key).await?;
            let target = self.target.take(&key).await?;
            let mappings = self.map.take(&key)?;
            versions += source.len().max(target.len()).max(mappings.len()).max(1);
            batch.push(KeyState { key, source, target, mappings });
        }
        Ok(batch)
    }

    async fn next_key(&mut self) -> Result<Option<String>> {
        let current = match &mut self.current {
            Some(listing) => listing.peek().await?,
            None => None,
        };
        let candidates = [self.source.peek().await?, current, self.target.peek().await?, self.map.peek()];
        Ok(candidates.into_iter().flatten().min().map(str::to_owned))
    }

    async fn take_source(&mut self, key: &str) -> Result<Vec<Version>> {
        let listed = self.source.take(key).await?;
        let Some(current) = &mut self.current else { return Ok(listed) };
        if current.take(key).await?.is_empty() || !listed.is_empty() {
            return Ok(listed);
        }
        let skipped = self.run.source.list(self.bucket, key).take(key).await?;
        let text = "the source's list of versions lacked it, and may also lack the history of deleted keys";
        match skipped.is_empty() && !key.ends_with('/') {
            true => self.run.reporter.changing(&self.bucket.name, key),
            false => self.run.reporter.object_differs(&self.bucket.name, key, text),
        }
        Ok(skipped)
    }
}
