//! Master calls about volumes that may have lost needles.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_proto::rpc::DynMaster;
use hay_proto::v1;
use tonic::Request;

use super::into_reply;
use crate::master::{Abandonment, VolumeFault};

/// Returns a page of the faults of volumes with ids above `after`, and whether more follow.
pub(crate) async fn faults(master: &DynMaster, after: VolumeId) -> Result<(Vec<VolumeFault>, bool), Failure> {
    let request = v1::ListVolumeFaultsRequest { after: after.0 };
    let reply = into_reply(master.list_volume_faults(Request::new(request)).await)?;
    let faults = reply.faults.into_iter().map(|fault| VolumeFault {
        volume: VolumeId(fault.volume),
        offline: fault.offline,
        reason: fault.reason,
        fingerprint: fault.fingerprint,
    });
    Ok((faults.collect(), reply.more))
}

pub(crate) async fn abandon(
    master: &DynMaster,
    volume: VolumeId,
    dry_run: bool,
) -> Result<Abandonment, Failure> {
    let request = v1::AbandonVolumeRequest { volume: volume.0, dry_run };
    let reply = into_reply(master.abandon_volume(Request::new(request)).await)?;
    Ok(Abandonment { dropped: reply.dropped })
}
