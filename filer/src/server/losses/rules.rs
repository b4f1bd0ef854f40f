//! Decides how a volume's row in the record of losses changes. No I/O.

use std::cmp::Reverse;

use hay_cluster_client::master::VolumeFault;
use hay_metadata::losses::{Abandonment, Extent, LossReport, VolumeLoss};
use hay_namespace::losses::Record;

use crate::limits::LOSS_REPORT_VOLUMES_MAX;

/// What an audit found in one volume.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    /// `None` if no copy is stored in the volume.
    pub extent: Option<Extent>,
    pub unreadable: u64,
    pub abandoned: u64,
    /// Why the first unreadable copy could not be read.
    pub problem: Option<String>,
}

/// Returns a volume's row, given what the masters now report about the volume.
pub(super) fn with_fault(row: Option<VolumeLoss>, fault: Option<&VolumeFault>) -> Option<VolumeLoss> {
    let Some(fault) = fault else {
        return match row {
            Some(row) if row.fault.is_none() => Some(row),
            // A repair can end a fault by dropping needles, so the volume is audited once more.
            Some(row) if !row.is_only_outage => {
                Some(VolumeLoss { extent: Extent::Partial, fault: None, is_audited: false, ..row })
            }
            _ => None,
        };
    };
    let extent = if fault.offline { Extent::Offline } else { Extent::Partial };
    if row.as_ref().is_some_and(|row| row.fault == Some(fault.fingerprint) && row.extent == extent) {
        return row;
    }
    // The count of an outage says nothing about the volume after it.
    let earlier = row.filter(|row| !row.is_only_outage);
    Some(VolumeLoss {
        extent,
        reason: fault.reason.clone(),
        fault: Some(fault.fingerprint),
        is_only_outage: fault.offline && earlier.is_none(),
        is_audited: false,
        ..earlier.unwrap_or_else(|| VolumeLoss::suspected(""))
    })
}

/// Returns a volume's row after an audit, or `None` if nothing is left to record.
pub(super) fn audited(row: &VolumeLoss, findings: Findings) -> Option<VolumeLoss> {
    let Findings { extent: found, unreadable, abandoned, problem } = findings;
    let extent = found.unwrap_or(row.extent);
    // The row of a missing volume lets the collector forget the deleted copies in it.
    let is_needed = row.fault.is_some() || unreadable + abandoned > 0 || found == Some(Extent::Missing);
    let reason = match extent {
        Extent::Missing => Some("the masters do not have this volume".to_owned()),
        _ => problem.filter(|_| row.fault.is_none()),
    };
    let abandonment = match (row.abandonment, extent) {
        (Abandonment::None, _) | (_, Extent::Partial) => Abandonment::None,
        _ => Abandonment::Complete,
    };
    let reason = reason.unwrap_or_else(|| row.reason.clone());
    is_needed.then_some(VolumeLoss {
        extent,
        reason,
        is_audited: true,
        unreadable,
        abandoned,
        abandonment,
        ..*row
    })
}

/// Without `lists_all`, the report omits the volumes whose fault affects no file.
pub(super) fn report(record: Record, lists_all: bool) -> LossReport {
    let count = |matches: fn(&VolumeLoss) -> bool| record.values().filter(|row| matches(row)).count() as u64;
    let unaudited_volumes = count(|row| !row.is_audited);
    let mut report = LossReport {
        unreadable: record.values().map(|row| row.unreadable).sum(),
        abandoned: record.values().map(|row| row.abandoned).sum(),
        failing_volumes: count(VolumeLoss::is_failing),
        unaudited_volumes,
        is_restore_unaudited: false,
        covers_faults: unaudited_volumes == 0 && count(|row| row.fault.is_some()) > 0,
        volumes: record
            .into_iter()
            .filter(|(_, row)| lists_all || row.may_affect_files() || awaits_operator(row))
            .collect(),
    };
    report.volumes.sort_by_key(|(_, row)| Reverse((row.is_failing(), !row.is_audited, awaits_operator(row))));
    report.volumes.truncate(LOSS_REPORT_VOLUMES_MAX);
    report
}

/// Whether an entire volume is unreadable and was not abandoned. It blocks deletions even if no file uses it.
fn awaits_operator(row: &VolumeLoss) -> bool {
    row.extent != Extent::Partial && row.abandonment != Abandonment::Complete
}

#[cfg(test)]
mod tests {
    use hay_common::ids::VolumeId;

    use super::*;

    fn fault(offline: bool, fingerprint: u64) -> VolumeFault {
        VolumeFault { volume: VolumeId(3), offline, reason: "a cause".into(), fingerprint }
    }

    fn audit(row: Option<VolumeLoss>, extent: Extent, unreadable: u64, abandoned: u64) -> Option<VolumeLoss> {
        audited(&row.unwrap(), Findings { extent: Some(extent), unreadable, abandoned, problem: None })
    }

    #[test]
    fn outage_fails_at_once_and_leaves_nothing() {
        let offline = with_fault(None, Some(&fault(true, 1)));
        assert!(offline.as_ref().unwrap().is_failing());
        let counted = audit(offline, Extent::Offline, 9, 0);
        assert_eq!(with_fault(counted.clone(), Some(&fault(true, 1))), counted);
        assert_eq!(with_fault(counted.clone(), None), None);
        let returned_incomplete = with_fault(counted, Some(&fault(false, 2))).unwrap();
        assert!(!returned_incomplete.is_failing() && !returned_incomplete.is_audited);
    }

    #[test]
    fn loss_outlives_the_masters_finding_and_an_outage() {
        let lost = audit(with_fault(None, Some(&fault(false, 1))), Extent::Partial, 2, 0);
        let forgotten = with_fault(with_fault(lost, Some(&fault(true, 2))), None);
        assert!(forgotten.as_ref().is_some_and(|row| row.is_failing() && !row.is_audited));
        assert_eq!(audit(forgotten, Extent::Partial, 0, 0), None, "the files were uploaded again");
    }

    #[test]
    fn abandonment_covers_one_audit_unless_the_volume_is_gone() {
        let requested = VolumeLoss { abandonment: Abandonment::Requested, ..VolumeLoss::suspected("") };
        let partial = audit(Some(requested.clone()), Extent::Partial, 0, 2).unwrap();
        assert_eq!(partial.abandonment, Abandonment::None);
        let missing = audit(Some(requested), Extent::Missing, 0, 0);
        assert_eq!(missing.as_ref().unwrap().abandonment, Abandonment::Complete);
        assert_eq!(audited(&missing.unwrap(), Findings::default()), None, "its last copy was collected");
    }

    #[test]
    fn report_puts_failing_volumes_first_and_omits_harmless_faults() {
        let row = |unreadable, abandoned| {
            audit(with_fault(None, Some(&fault(false, 1))), Extent::Partial, unreadable, abandoned).unwrap()
        };
        let report = report(
            [(1, row(0, 0)), (2, row(0, 5)), (3, row(4, 1))].map(|(id, row)| (VolumeId(id), row)).into(),
            false,
        );
        assert_eq!((report.unreadable, report.abandoned, report.failing_volumes), (4, 6, 1));
        assert!(report.covers_faults);
        assert_eq!(report.volumes.iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [3, 2]);
    }
}
