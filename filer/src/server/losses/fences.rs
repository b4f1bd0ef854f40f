//! Sets and lifts the fences that keep new copies out of wholly abandoned volumes. See [`hay_namespace::fences`].

use std::collections::BTreeSet;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::offsite::LossSite;
use hay_metadata::losses::{Abandonment, Extent};
use hay_namespace::command::LossChange;
use hay_namespace::fences;
use hay_namespace::losses::Record;
use hay_namespace::rows::Rows;

use crate::server::core::Core;
use crate::server::filer::Filer;
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

/// The volumes that need a fence according to the record. They have none if an older release abandoned them.
fn abandoned(record: &Record) -> impl Iterator<Item = VolumeId> {
    let rows = record.iter().filter(|(_, row)| row.extent == Extent::Missing);
    let abandoned = rows.filter(|(_, row)| row.abandonment == Abandonment::Complete);
    abandoned.map(|(volume, _)| *volume).filter(|volume| LossSite::from(*volume) != LossSite::Offsite)
}

/// Returns the fences to set and to lift. `mapped` holds the volumes that the masters have.
///
/// A fenced volume is in the map again if it was adopted, or if new masters have assigned its id. One that is still
/// offline keeps its fence, because the masters drop a volume only after its fence is set.
fn plan(fenced: &[VolumeId], record: &Record, mapped: &BTreeSet<VolumeId>) -> Vec<LossChange> {
    let is_offline = |volume: &VolumeId| record.get(volume).is_some_and(|row| row.extent == Extent::Offline);
    let returned = fenced.iter().copied().filter(|volume| mapped.contains(volume) && !is_offline(volume));
    let unfenced =
        abandoned(record).filter(|volume| !mapped.contains(volume) && fenced.binary_search(volume).is_err());
    let lifts = returned.map(|volume| LossChange::Unfence { volume });
    lifts.chain(unfenced.map(|volume| LossChange::Fence { volume })).collect()
}

/// The error for a job whose needles were refused. Its next attempt uses another volume.
pub(in crate::server) fn refusal(volume: VolumeId) -> Failure {
    let text = format!("volume {volume} has been abandoned, and accepts no new contents; try again");
    Failure::new(ErrorCode::VolumeNotWritable, text)
}

impl Core {
    pub(in crate::server) async fn is_fenced(&self, volume: VolumeId) -> Result<bool, Failure> {
        self.reader.query(Effort::Small, move |rows| Ok(fences::is_fenced(rows, volume)?)).await
    }

    /// All fenced volumes, in id order.
    pub(in crate::server) async fn fenced_volumes(&self) -> Result<Vec<VolumeId>, Failure> {
        self.reader.query(Effort::Large, |rows: &dyn Rows| Ok(fences::all(rows)?)).await
    }

    /// Brings the fences up to date. `record` must be newer than `fenced`, or a fence that was set in between could
    /// be lifted for an outdated reason.
    pub(in crate::server) async fn update_fences(
        &self,
        replicas: &dyn ReadReplicas,
        fenced: &[VolumeId],
        record: &Record,
    ) -> Result<(), Failure> {
        let volumes: BTreeSet<VolumeId> = abandoned(record).chain(fenced.iter().copied()).collect();
        if volumes.is_empty() {
            return Ok(());
        }
        let mapped = replicas.mapped(volumes.into_iter().collect()).await?;
        self.record_losses(&plan(fenced, record, &mapped)).await
    }
}

impl Filer {
    /// Returns once every later command refuses new copies in the volume.
    pub(crate) async fn fence_volume(&self, volume: VolumeId) -> Result<(), Failure> {
        self.loss_replicas().await?;
        self.core.record_losses(&[LossChange::Fence { volume }]).await
    }

    pub(crate) async fn fenced_among(&self, mut volumes: Vec<VolumeId>) -> Result<Vec<VolumeId>, Failure> {
        self.core.backend.read_barrier().await?;
        let fenced = self.core.fenced_volumes().await?;
        volumes.retain(|volume| fenced.binary_search(volume).is_ok());
        Ok(volumes)
    }
}

#[cfg(test)]
mod tests {
    use hay_metadata::losses::VolumeLoss;

    use super::*;

    #[test]
    fn fence_lasts_while_the_volume_is_offline_or_missing() {
        let volume = VolumeId(3);
        let row = |extent, abandonment| Some(VolumeLoss { extent, abandonment, ..VolumeLoss::suspected("") });
        let (set, lift) = (Some(LossChange::Fence { volume }), Some(LossChange::Unfence { volume }));
        for (case, is_fenced, row, is_mapped, expected) in [
            ("about to be dropped", true, row(Extent::Offline, Abandonment::Requested), true, None),
            ("dropped", true, row(Extent::Missing, Abandonment::Complete), false, None),
            ("dropped, and no file uses it", true, None, false, None),
            ("adopted", true, row(Extent::Missing, Abandonment::Complete), true, lift.clone()),
            ("its id was assigned again", true, None, true, lift),
            ("abandoned by an older release", false, row(Extent::Missing, Abandonment::Complete), false, set),
            ("adopted, and not audited yet", false, row(Extent::Missing, Abandonment::Complete), true, None),
            ("missing, but not abandoned", false, row(Extent::Missing, Abandonment::None), false, None),
        ] {
            let fenced = Vec::from_iter(is_fenced.then_some(volume));
            let record = Record::from_iter(row.map(|row| (volume, row)));
            let mapped = BTreeSet::from_iter(is_mapped.then_some(volume));
            assert_eq!(plan(&fenced, &record, &mapped), Vec::from_iter(expected), "{case}");
        }
    }
}
