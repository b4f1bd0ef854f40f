//! Undoes replacements that are worse than the [spares](hay_namespace::spares) that the collector is about to mark.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::volume::NeedleRange;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::{Copy, CopyState, Location};
use hay_common::tiers::Tier;
use hay_namespace::command::Op;
use hay_namespace::losses::volume_of;
use hay_namespace::spares::Spare;

use super::core::Core;
use super::merge::redundancy;
use super::volumes::clients::ReadReplicas;
use super::volumes::probe::{is_lost, probe};
use crate::limits::CHECK_READS_MAX;

type Volumes = HashMap<VolumeId, VolumeInfo>;

/// Returns each tenant to its spare if that is the better copy.
///
/// # Errors
/// Fails if the masters or the log are unavailable. The spares must then not be marked.
pub(super) async fn reinstate_better(
    core: &Core,
    replicas: &dyn ReadReplicas,
    spares: Vec<Spare>,
) -> Result<(), Failure> {
    let ids: BTreeSet<_> = spares
        .iter()
        .flat_map(|spare| [volume_of(&spare.copy), volume_of(&spare.current)])
        .flatten()
        .collect();
    let mut volumes = Volumes::new();
    for id in ids {
        match replicas.volume(id).await {
            Err(failure) if failure.code == ErrorCode::VolumeNotFound => {}
            info => volumes.extend([(id, info?)]),
        }
    }
    let steps = stream::iter(spares).map(|spare| reinstate_if_better(core, replicas, &volumes, spare));
    steps.buffer_unordered(CHECK_READS_MAX).try_collect().await
}

async fn reinstate_if_better(
    core: &Core,
    replicas: &dyn ReadReplicas,
    volumes: &Volumes,
    spare: Spare,
) -> Result<(), Failure> {
    let Spare { tenant, hash, copy, current } = spare;
    let volume_with = |copy: &Copy| volumes.get(&volume_of(copy)?);
    let Some(spare_volume) = volume_with(&copy) else { return Ok(()) };
    // The redundancy from which the spare is the better copy.
    let needed = match volume_with(&current) {
        _ if current.state != CopyState::Live => 1,
        None if volume_of(&current).is_some() => 1,
        None => return Ok(()),
        // Its move has read it, and requests to a bucket cost money.
        Some(volume) if Tier::from_label(&volume.tier) == Some(Tier::Cold) => redundancy(volume) + 1,
        Some(volume) => match probe(replicas, volume, &hash, &current).await {
            Ok(()) => redundancy(volume) + 1,
            Err(failure) if is_lost(&failure) => 1,
            Err(_) => redundancy(volume),
        },
    };
    if redundancy(spare_volume) >= needed && intact_redundancy(replicas, spare_volume, &spare).await >= needed
    {
        core.propose_step(Op::Reinstate { tenant, hash, spare: copy.id, current: current.id }).await?;
    }
    Ok(())
}

/// Like [`redundancy`], but counts only what can be read now.
async fn intact_redundancy(replicas: &dyn ReadReplicas, info: &VolumeInfo, spare: &Spare) -> usize {
    let Spare { hash, copy, .. } = spare;
    let Location::Volume { volume, cookie } = copy.location else { return 0 };
    let range = NeedleRange {
        volume,
        key: copy.codec.needle_key(hash),
        cookie,
        offset: 0,
        length: copy.stored_bytes,
    };
    let mut intact = 0;
    for member in info.members.iter().filter(|member| member.alive) {
        intact += usize::from(replicas.read(&member.address, range).await.is_ok());
    }
    match &info.coding {
        Some(coding) if intact > 0 => redundancy(info)
            .saturating_sub(coding.shards.iter().filter(|shard| shard.problem.is_some()).count()),
        _ => intact,
    }
}
