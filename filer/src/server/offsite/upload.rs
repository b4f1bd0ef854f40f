//! Reads copies from the volumes, uploads them in data objects, and records their placements.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::master::VolumeInfo;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::model::{Copy, CopyState, Location};
use hay_metadata::offsite::PlacedContent;
use hay_namespace::command::offsite::{OffsiteOp, Shipped};
use hay_namespace::offsite::{is_known_unreadable, queued};
use hay_namespace::schema::keys::{self, Family};
use hay_namespace::schema::values::CopyRow;
use hay_offsite::limits::{OBJECT_BYTES, OBJECT_CONTENTS_MAX, OBJECTS_IN_FLIGHT_MAX};
use hay_offsite::{OffsiteError, Part, Repository, Stream};

use super::{propose, query};
use crate::limits::OFFSITE_NEEDLES_IN_FLIGHT_MAX;
use crate::server::core::Core;
use crate::server::volumes::clients::ReadReplicas;
use crate::server::volumes::probe::{is_lost, read_copy};
use crate::store::Effort;

/// The copies that one query returns.
pub(super) const PAGE_COPIES: usize = OBJECTS_IN_FLIGHT_MAX * OBJECT_CONTENTS_MAX;

type Volumes = BTreeMap<VolumeId, Result<VolumeInfo, Failure>>;

pub(super) struct Uploader<'a> {
    pub core: &'a Core,
    pub replicas: &'a dyn ReadReplicas,
    pub repository: &'a Repository,
    pub epoch: u64,
    /// The number of the next point.
    pub point: u32,
}

impl Uploader<'_> {
    /// Ships the copies that were queued from `first_epoch` to the previous epoch, and returns their placements.
    pub async fn drain(&self, first_epoch: u64) -> Result<Stream, OffsiteError> {
        let (mut placements, mut part) = (self.repository.new_stream(self.point), Part::default());
        let mut next = Some(keys::since(Family::ShipQueue, first_epoch));
        while let Some(start) = next {
            let range = start..keys::since(Family::ShipQueue, self.epoch);
            let (copies, rest) =
                query(self.core, Effort::Large, move |rows| queued(rows, &range, PAGE_COPIES)).await?;
            for shipped in self.ship(&copies).await? {
                part.push(&postcard::to_vec(&shipped).map_err(OffsiteError::other)?);
            }
            self.repository.append(&mut placements, part.take_if_full()).await?;
            next = rest;
        }
        self.repository.append(&mut placements, Some(part)).await?;
        Ok(placements)
    }

    pub async fn ship(&self, copies: &[(ContentHash, CopyRow)]) -> Result<Vec<Shipped>, OffsiteError> {
        let mut volumes = Volumes::new();
        for (_, row) in copies {
            if let Location::Volume { volume, .. } = row.copy.location
                && !volumes.contains_key(&volume)
            {
                volumes.insert(volume, self.replicas.volume(volume).await);
            }
        }
        let mut uploads = Vec::new();
        for object in split_into_groups(copies, OBJECT_BYTES, OBJECT_CONTENTS_MAX) {
            uploads.push(self.ship_object(object, &volumes));
        }
        stream::iter(uploads).buffer_unordered(OBJECTS_IN_FLIGHT_MAX).try_concat().await
    }

    async fn ship_object(
        &self,
        copies: &[(ContentHash, CopyRow)],
        volumes: &Volumes,
    ) -> Result<Vec<Shipped>, OffsiteError> {
        let reads: Vec<_> = copies.iter().map(|(hash, row)| self.read(*hash, row.copy, volumes)).collect();
        let data: Vec<_> = stream::iter(reads).buffered(OFFSITE_NEEDLES_IN_FLIGHT_MAX).try_collect().await?;
        self.store_object(copies, data).await
    }

    /// Uploads one data object, and records the placements. `data` has `None` for each copy that is unreadable.
    pub async fn store_object(
        &self,
        copies: &[(ContentHash, CopyRow)],
        data: Vec<Option<Bytes>>,
    ) -> Result<Vec<Shipped>, OffsiteError> {
        let (mut contents, mut shipped, mut unreadable) = (Vec::new(), Vec::new(), Vec::new());
        for (&(hash, row), data) in copies.iter().zip(data) {
            let record = Shipped { hash, copy: row.copy.id, placement: None };
            match data {
                Some(data) => {
                    contents.push((hash, data));
                    shipped.push(record);
                }
                // The earlier object may be all that is left of the copy.
                None if row.placed(hash).is_some() => {}
                None => unreadable.push(record),
            }
        }
        let placements = self.repository.put_contents(self.point, contents).await?;
        shipped.iter_mut().zip(placements).for_each(|(record, placement)| record.placement = Some(placement));
        shipped.extend(unreadable);
        propose(self.core, OffsiteOp::Shipped { epoch: self.epoch, copies: shipped.clone() }).await?;
        Ok(shipped)
    }

    /// Returns `None` for a copy that is lost or whose volume is offline. Waiting for it would stop all points.
    async fn read(
        &self,
        hash: ContentHash,
        copy: Copy,
        volumes: &Volumes,
    ) -> Result<Option<Bytes>, OffsiteError> {
        let read = match copy.location {
            Location::Volume { volume, .. } if copy.state != CopyState::Abandoned => {
                match volumes.get(&volume) {
                    Some(Ok(info)) => read_copy(self.replicas, info, &hash, &copy).await,
                    Some(Err(failure)) => Err(failure.clone()),
                    None => return Ok(None),
                }
            }
            Location::Offsite(placement) => {
                let content = PlacedContent { hash, placement, stored_bytes: copy.stored_bytes };
                Box::pin(self.core.read_offsite(&content, 0..copy.stored_bytes)).await
            }
            Location::Volume { .. } | Location::Staged { .. } => return Ok(None),
        };
        let Err(failure) = read else { return Ok(read.ok()) };
        if is_lost(&failure)
            || Box::pin(query(self.core, Effort::Small, move |rows| is_known_unreadable(rows, &copy))).await?
        {
            return Ok(None);
        }
        Err(OffsiteError::other(format!("cannot read a content from the volumes: {}", failure.message)))
    }
}

/// Splits copies into consecutive groups, each of which ends when it reaches `bytes` or `count_max`.
pub(super) fn split_into_groups(
    mut rest: &[(ContentHash, CopyRow)],
    bytes: usize,
    count_max: usize,
) -> Vec<&[(ContentHash, CopyRow)]> {
    let mut groups = Vec::new();
    while !rest.is_empty() {
        let (group, others) = rest.split_at(count_for(rest, bytes).min(count_max));
        groups.push(group);
        rest = others;
    }
    groups
}

/// How many of the first copies it takes to reach `bytes`.
pub(super) fn count_for(copies: &[(ContentHash, CopyRow)], bytes: usize) -> usize {
    let mut total = 0;
    let last = copies.iter().position(|(_, row)| {
        total += row.copy.stored_bytes as usize;
        total >= bytes
    });
    last.map_or(copies.len(), |last| last + 1)
}
