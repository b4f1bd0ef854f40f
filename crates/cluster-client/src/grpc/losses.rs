//! Master calls about volumes that may have lost needles.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_rpc::DynMaster;
use hay_rpc::v1;
use tonic::Request;

use super::into_reply;
use crate::master::{Abandonment, VolumeFault};

/// Returns the faults of all volumes, in id order.
pub(crate) async fn faults(master: &DynMaster) -> Result<Vec<VolumeFault>, Failure> {
    let mut faults: Vec<VolumeFault> = Vec::new();
    loop {
        let request = v1::ListVolumeFaultsRequest { after: faults.last().map_or(0, |fault| fault.volume.0) };
        let reply = into_reply(master.list_volume_faults(Request::new(request)).await)?;
        if !reply.awaited_server.is_empty() {
            let text = format!(
                "volume server {} has not reported to the masters' leader yet; try again",
                reply.awaited_server
            );
            return Err(Failure::new(ErrorCode::Unavailable, text));
        }
        let is_last = !reply.more || reply.faults.is_empty();
        faults.extend(reply.faults.into_iter().map(|fault| VolumeFault {
            volume: VolumeId(fault.volume),
            offline: fault.offline,
            reason: fault.reason,
            fingerprint: fault.fingerprint,
        }));
        if is_last {
            return Ok(faults);
        }
    }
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
