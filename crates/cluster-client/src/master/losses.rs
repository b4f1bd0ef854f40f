//! Volumes that may have lost needles, and the acceptance of such a loss.

use hay_common::error::Failure;
use hay_common::ids::VolumeId;

use super::{Abandonment, MasterClient, VolumeFault};
use crate::grpc::losses as grpc;

impl MasterClient {
    /// Lists, in id order, the volumes in which the read of an acknowledged needle may fail. Fails with
    /// `unavailable` while a new leader has not heard from the volume servers.
    pub async fn volume_faults(&self) -> Result<Vec<VolumeFault>, Failure> {
        grpc::faults(&self.0.master).await
    }

    /// Accepts the loss of a volume, or of its unreadable needles. Does nothing if the volume has no fault or
    /// is not in the map. With `dry_run`, only reports the effect.
    pub async fn abandon_volume(&self, volume: VolumeId, dry_run: bool) -> Result<Abandonment, Failure> {
        grpc::abandon(&self.0.master, volume, dry_run).await
    }
}
