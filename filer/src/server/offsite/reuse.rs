//! Lets a restored store keep the needles of the lost store's volumes, if those have survived.

use std::collections::BTreeMap;

use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::volume::NeedleRange;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::model::{Copy, Location};

use crate::server::volumes::clients::ReadReplicas;

/// The volumes in which some restored copies used to be, as far as the masters have them.
pub(super) struct SurvivingVolumes<'a> {
    replicas: &'a dyn ReadReplicas,
    volumes: BTreeMap<VolumeId, Option<VolumeInfo>>,
}

impl<'a> SurvivingVolumes<'a> {
    pub async fn look_up(replicas: &'a dyn ReadReplicas, origins: Vec<Location>) -> Result<Self, Failure> {
        let mut volumes = BTreeMap::new();
        for origin in origins {
            if let Location::Volume { volume, .. } = origin
                && !volumes.contains_key(&volume)
            {
                let info = match replicas.volume(volume).await {
                    Err(failure) if failure.code == ErrorCode::VolumeNotFound => None,
                    found => Some(found?),
                };
                volumes.insert(volume, info);
            }
        }
        Ok(Self { replicas, volumes })
    }

    /// Whether the needle of `copy` is intact. Its key and cookie tell it from a needle in a new volume of the same id.
    ///
    /// Every replica must have it. The lost store may have begun to delete it after the restored point, and a repair
    /// would finish that.
    pub async fn has(&self, hash: &ContentHash, copy: &Copy) -> bool {
        let Location::Volume { volume, cookie } = copy.location else { return false };
        let Some(Some(info)) = self.volumes.get(&volume) else { return false };
        let key = copy.codec.needle_key(hash);
        for (index, member) in info.members.iter().enumerate() {
            // One complete read verifies the checksum. Scrubbing covers the other replicas.
            let length = if index == 0 { copy.stored_bytes } else { copy.stored_bytes.min(1) };
            let needle = NeedleRange { volume, key, cookie, offset: 0, length };
            if !member.alive || self.replicas.read(&member.address, needle).await.is_err() {
                return false;
            }
        }
        !info.members.is_empty()
    }
}
