//! Keeps an index of each object in the bucket, and deletes objects according to their indexes.
//!
//! An index lists the names and stubs of an object's needles, from which a server can recreate a cold volume.
//! Its name also records the *owner*: the masters whose volume the object belongs to. That record outlives
//! the stubs, so a purge, which deletes the objects of a volume that has left the bucket, can rely on it.
//!
//! Deletes do not change an index. One index for each volume would have to be rewritten by several servers.
//!
//! A server writes the index before the object, and again once new masters confirm it as a member, so adoption passes
//! objects on.

use std::collections::{BTreeMap, BTreeSet};

use futures::{TryStreamExt, stream};
use hay_bucket::{BucketError, IndexName, Listing, Owner};
use hay_common::ids::{Epoch, Incarnation, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::ObjectName;
use hay_needle::{IndexEntry, ObjectIndex, ObjectIndexError};

use super::cold::{Cold, ColdError};
use super::references::References;
use crate::limits::{BUCKET_REQUESTS_CONCURRENT_MAX, INDEX_BYTES_MAX, INDEXES_BUFFERED_BYTES_MAX};

/// The volume files whose objects have an index of this owner.
fn claimed_files(listing: &Listing, owner: Owner) -> BTreeSet<Incarnation> {
    listing.indexes.keys().filter(|name| name.owner == owner).map(|name| name.object.file).collect()
}

/// Whether an object exists, and has had owners, but never `owner`.
fn is_foreign(listing: &Listing, object: ObjectName, owner: Owner) -> bool {
    let owners = || listing.indexes_of(object).map(|(name, _)| name.owner);
    listing.objects.contains_key(&object)
        && owners().any(|other| other != Owner::UNKNOWN)
        && owners().all(|other| other != owner)
}

/// The objects that belong to a replica's volume, with their sizes. The folder may also hold the objects of
/// another store's volume with the same id.
pub(super) fn own_objects(listing: &Listing, found: &References, owner: Owner) -> BTreeMap<ObjectName, u64> {
    let mut files = claimed_files(listing, owner);
    files.extend(found.objects.keys().map(|object| object.file).chain(found.file));
    listing
        .objects
        .iter()
        .filter(|(name, _)| files.contains(&name.file))
        .map(|(name, size)| (*name, *size))
        .collect()
}

impl Cold {
    pub(super) async fn put_index(
        &self,
        volume: VolumeId,
        name: IndexName,
        entries: Vec<IndexEntry>,
    ) -> Result<(), BucketError> {
        let class = self.store.state(volume).map_or(SizeClass::Small, |state| state.class);
        self.bucket.put(volume, name, vec![ObjectIndex { class, entries }.encode().into()]).await
    }

    /// The inner error says that the bytes are not a usable index.
    pub(super) async fn get_index(
        &self,
        volume: VolumeId,
        name: IndexName,
        size: u64,
    ) -> Result<Result<ObjectIndex, ObjectIndexError>, BucketError> {
        Ok(ObjectIndex::decode(&self.bucket.get(volume, name, 0..size.min(INDEX_BYTES_MAX)).await?))
    }

    /// Whether an index that is listed with `size` exists. With `read`, it must also be readable and intact.
    pub(super) async fn has_index(
        &self,
        volume: VolumeId,
        name: IndexName,
        size: Option<u64>,
        read: bool,
    ) -> Result<bool, BucketError> {
        let Some(size) = size.filter(|_| read) else { return Ok(size.is_some()) };
        match self.get_index(volume, name, size).await {
            Ok(index) => Ok(index != Err(ObjectIndexError::Corrupt)),
            Err(error) if error.object_fault().is_some() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Uploads indexes of `objects` that list their live stubs.
    pub(super) async fn upload_indexes(
        &self,
        volume: VolumeId,
        owner: Owner,
        mut objects: Vec<ObjectName>,
        found: &References,
    ) -> Result<(), ColdError> {
        // A drill leaves the objects to their owner, and reads need no index in the bucket.
        if self.bucket.check_writable().is_err() {
            return Ok(());
        }
        while !objects.is_empty() {
            // Each group takes one pass over the stubs.
            let (mut group, mut bytes) = (BTreeMap::<ObjectName, Vec<IndexEntry>>::new(), 0);
            while let Some(object) = objects.pop_if(|_| bytes < INDEXES_BUFFERED_BYTES_MAX) {
                bytes += found.index_bytes(object);
                group.insert(object, Vec::new());
            }
            self.for_each_stub(volume, |entry| {
                if let Some(entries) = group.get_mut(&entry.stub.object) {
                    entries.push(entry);
                }
            })
            .await?;
            let count = group.len();
            let uploads: Vec<_> = group
                .into_iter()
                .map(|(object, entries)| {
                    Ok::<_, BucketError>(self.put_index(volume, IndexName { object, owner }, entries))
                })
                .collect();
            stream::iter(uploads)
                .try_buffer_unordered(BUCKET_REQUESTS_CONCURRENT_MAX)
                .try_collect::<()>()
                .await?;
            tracing::info!(%volume, objects = count, "indexes uploaded");
        }
        Ok(())
    }

    /// Indexes the objects that an older release wrote for a replica that is about to be deleted. Afterwards,
    /// nothing else would show that they are this store's. Objects that have an owner keep it, because a file
    /// that the masters call stale may be a different volume with the same id.
    ///
    /// Without `has_successors`, the masters name no replica that has the data, and take the stubs for useless. That
    /// does not show that the objects are theirs, so the indexes get no owner.
    ///
    /// # Errors
    /// Fails if the bucket does, or if stubs without successors point to objects of other masters.
    pub async fn claim_before_release(
        &self,
        volume: VolumeId,
        has_successors: bool,
    ) -> Result<(), ColdError> {
        let _guard = self.auditing.lock().await;
        if self.store.state(volume).is_none() || self.is_indexed(volume) {
            return Ok(());
        }
        // Unreadable stubs must not keep their file from being deleted.
        let Ok(found) = self.references(volume, |_| ()).await else { return Ok(()) };
        let (masters, listing) = (self.owner(), self.bucket.list(volume).await?);
        if !has_successors && found.objects.keys().any(|object| is_foreign(&listing, *object, masters)) {
            return Err(ColdError::Foreign);
        }
        let owner = if has_successors { masters } else { Owner::UNKNOWN };
        let is_unclaimed = |object: &ObjectName| {
            listing.indexes_of(*object).all(|(name, _)| name.owner == Owner::UNKNOWN && name.owner != owner)
        };
        let unclaimed = own_objects(&listing, &found, masters).into_keys().filter(is_unclaimed).collect();
        self.upload_indexes(volume, owner, unclaimed, &found).await
    }

    /// Deletes the volume's objects of `epoch` and earlier that are known to be this store's, and returns their
    /// number.
    pub async fn purge(&self, volume: VolumeId, epoch: Epoch) -> Result<usize, BucketError> {
        let (owner, listing) = (self.owner(), self.bucket.list(volume).await?);
        let files = claimed_files(&listing, owner);
        let kept = listing.objects.keys().filter(|object| !files.contains(&object.file)).count();
        if kept > 0 {
            tracing::warn!(
                %volume,
                objects = kept,
                "objects kept that this store is not known to have written; see docs/operations/tiers.md before deleting them"
            );
        }
        let is_obsolete = |object: ObjectName| object.epoch <= epoch && files.contains(&object.file);
        let deleted = self.bucket.delete_where(volume, &is_obsolete).await?;
        // Versioning may have been turned on since the last probe, in which case nothing was freed.
        self.state.lock().is_probe_due = true;
        Ok(deleted)
    }

    /// Deletes the objects that were uploaded for this replica before a crash, and that none of its stubs
    /// refers to. No other replica can refer to them, because a replica cannot be copied until it is complete
    /// itself.
    pub async fn delete_unused(&self, volume: VolumeId) -> Result<(), ColdError> {
        let Some(state) = self.store.state(volume) else { return Ok(()) };
        let References { stubs, objects: used, .. } = self.references(volume, |_| ()).await?;
        // A listing skips what it cannot read.
        if self.store.version(volume) != Some((state.incarnation, stubs)) {
            return Err(ColdError::Index("some stubs cannot be read".to_owned()));
        }
        let is_unused = |object: ObjectName| object.file == state.incarnation && !used.contains_key(&object);
        self.bucket.delete_where(volume, &is_unused).await?;
        Ok(())
    }
}
