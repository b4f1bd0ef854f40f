//! Recreates a cold-tier server's volumes from the *indexes* in the bucket, each of which lists the names and
//! stubs of one object's needles. It changes nothing in the bucket. The masters then adopt the volumes.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_bucket::{IndexName, Listing};
use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::APPENDS_QUEUED_MAX;
use hay_common::model::SizeClass;
use hay_needle::{IndexEntry, ObjectIndex, ObjectIndexError, STUB_CODEC};

use super::cold::{Cold, ColdError};
use crate::limits::BUCKET_REQUESTS_CONCURRENT_MAX;
use crate::store::{AppendError, NewNeedle, Store, StoreError};

impl Cold {
    /// Restores every volume of the bucket that this server lacks. It resumes after an interruption.
    pub async fn restore(&self) -> Result<(), String> {
        for volume in self.bucket.volumes().await.map_err(|error| error.to_string())? {
            // Unlike a copy that the masters have started, an unfinished restore names no members.
            if self.store.state(volume).is_none_or(|state| state.filling && state.members.is_empty()) {
                self.restore_volume(volume).await.map_err(|error| format!("volume {volume}: {error}"))?;
            }
        }
        if self.store.infos().is_empty() {
            return Err(format!(
                "{:?} has no index of this cluster; check storage.tiers.cold.url and the cluster key",
                self.bucket
            ));
        }
        self.bucket.expect_objects();
        Ok(())
    }

    async fn restore_volume(&self, volume: VolumeId) -> Result<(), ColdError> {
        let listing = self.bucket.list(volume).await?;
        // An index without an object remains if an upload fails, or if an older release deleted the object.
        let indexes: Vec<_> =
            listing.objects.keys().rev().flat_map(|object| listing.indexes_of(*object)).collect();
        let (Some(epoch), Some(class)) =
            (listing.objects.keys().map(|object| object.epoch).max(), self.class(volume, &indexes).await?)
        else {
            report_unindexed(volume, &listing, 0);
            return Ok(());
        };
        self.change_store(move |store| store.begin_fill(volume, epoch, class, &[], 0).map(drop)).await?;
        let objects = self.store_indexes(volume, epoch, &indexes).await?;
        let incomplete = report_unindexed(volume, &listing, objects);
        self.change_store(move |store| store.finish_fill(volume, epoch, incomplete)).await?;
        tracing::info!(%volume, objects, "volume restored from the bucket");
        Ok(())
    }

    /// Adds the stubs that a filling replica has lost. Without them, intact objects would count as garbage.
    pub async fn restore_lost_stubs(&self, volume: VolumeId, epoch: Epoch) -> Result<(), ColdError> {
        let (owner, listing) = (self.owner(), self.bucket.list(volume).await?);
        let indexes = listing.objects.keys().rev().flat_map(|object| listing.indexes_of(*object));
        let own: Vec<_> = indexes.filter(|(name, _)| name.owner == owner).collect();
        self.store_indexes(volume, epoch, &own).await.map(drop)
    }

    /// Stores the stubs in `indexes`, and returns the number of objects with a usable index.
    async fn store_indexes(
        &self,
        volume: VolumeId,
        epoch: Epoch,
        indexes: &[(IndexName, u64)],
    ) -> Result<usize, ColdError> {
        let reads: Vec<_> =
            indexes.iter().map(|(name, size)| self.read_index(volume, *name, *size)).collect();
        let mut reads = stream::iter(reads).buffered(BUCKET_REQUESTS_CONCURRENT_MAX);
        let mut restored = BTreeSet::new();
        for (name, _) in indexes {
            if let Some(index) = reads.next().await.transpose()?.flatten() {
                self.store_stubs(volume, epoch, &index.entries).await?;
                restored.insert(name.object);
            }
        }
        Ok(restored.len())
    }

    /// The size class, or `None` if no index is usable. Volumes of several stores that share an id become one
    /// volume, which is safe because needle names are random. It is large if any of them is.
    async fn class(
        &self,
        volume: VolumeId,
        indexes: &[(IndexName, u64)],
    ) -> Result<Option<SizeClass>, ColdError> {
        let (mut files, mut class) = (BTreeSet::new(), None);
        for (name, size) in indexes {
            if !files.contains(&name.object.file)
                && let Some(index) = self.read_index(volume, *name, *size).await?
            {
                files.insert(name.object.file);
                class = class.max(Some(index.class));
            }
        }
        Ok(class)
    }

    /// Returns `None` for a corrupt index, so that the others are still restored.
    async fn read_index(
        &self,
        volume: VolumeId,
        name: IndexName,
        size: u64,
    ) -> Result<Option<ObjectIndex>, ColdError> {
        match self.get_index(volume, name, size).await? {
            Ok(index) => Ok(Some(index)),
            Err(ObjectIndexError::Corrupt) => {
                tracing::error!(%volume, index = %name, "corrupt index in bucket");
                Ok(None)
            }
            Err(error) => Err(ColdError::Index(format!("{name}: {error}"))),
        }
    }

    async fn store_stubs(
        &self,
        volume: VolumeId,
        epoch: Epoch,
        entries: &[IndexEntry],
    ) -> Result<(), ColdError> {
        let failed = |error: AppendError| ColdError::Index(error.to_string());
        let needle = |entry: &IndexEntry| {
            let parts = vec![Bytes::from(entry.stub.encode())];
            NewNeedle::new(epoch, entry.key, entry.cookie, STUB_CODEC.into(), parts, None)
        };
        for batch in entries.chunks(APPENDS_QUEUED_MAX) {
            let needles = batch.iter().map(needle).collect::<Result<_, _>>().map_err(failed)?;
            for result in self.store.fill(volume, needles).await {
                match result {
                    Ok(()) | Err(AppendError::Exists { .. }) => {}
                    Err(error) => return Err(failed(error)),
                }
            }
        }
        Ok(())
    }

    async fn change_store(
        &self,
        change: impl FnOnce(&Store) -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), ColdError> {
        let store = self.store.clone();
        let changed = self.store.blocking(move || change(&store).map_err(|error| error.full_message())).await;
        changed.unwrap_or_else(|error| Err(error.to_string())).map_err(ColdError::Index)
    }
}

/// Logs the number of objects that were not restored, and returns whether there are any.
fn report_unindexed(volume: VolumeId, listing: &Listing, restored: usize) -> bool {
    let objects = listing.objects.len() - restored;
    if objects > 0 {
        tracing::error!(%volume, objects, "objects without a usable index cannot be restored");
    }
    objects > 0
}
