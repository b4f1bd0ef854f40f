//! Converts the filer's report of losses to the API's types and to warnings.

use hay_api as api;
use hay_client::filer::losses::{Abandonment, Extent, LossReport, VolumeLoss};
use hay_common::ids::VolumeId;
use hay_common::units::pluralize;

use crate::limits::LOSS_WARNINGS_MAX;

pub(crate) fn losses_json(report: &LossReport) -> api::Losses {
    let volume_json = |(volume, loss): &(VolumeId, VolumeLoss)| api::VolumeLoss {
        volume: *volume,
        extent: match loss.extent {
            Extent::Partial => api::LossExtent::Partial,
            Extent::Offline => api::LossExtent::Offline,
            Extent::Missing => api::LossExtent::Missing,
        },
        reason: loss.reason.clone(),
        auditing: !loss.is_audited,
        unreadable_contents: loss.unreadable,
        abandoned_contents: loss.abandoned,
        abandoned: loss.abandonment == Abandonment::Complete,
    };
    api::Losses {
        unreadable_volumes: report.failing_volumes,
        unreadable_contents: report.unreadable,
        abandoned_contents: report.abandoned,
        auditing_volumes: report.unaudited_volumes,
        auditing_restore: report.is_restore_unaudited,
        volumes: report.volumes.iter().map(volume_json).collect(),
    }
}

pub(crate) fn loss_warnings(report: &LossReport) -> Vec<String> {
    let of_volume = |(volume, loss): &(VolumeId, VolumeLoss)| {
        let amount = match loss.unreadable {
            0 if loss.is_failing() => "the data".to_owned(),
            0 if loss.extent == Extent::Partial || loss.abandonment == Abandonment::Complete => return None,
            0 => {
                return Some(format!(
                    "no file needs volume {volume} any more, but it blocks deletions ({}). If it will not \
                     return, run `hay volume abandon {volume}`",
                    loss.reason
                ));
            }
            count => pluralize(count, "content", "contents"),
        };
        Some(format!(
            "{amount} in volume {volume} cannot be read ({}). `hay lost --all --volume {volume}` lists the \
             files. Bring the data back, upload the files again, or run `hay volume abandon {volume}`",
            loss.reason
        ))
    };
    let mut warnings: Vec<String> =
        report.volumes.iter().filter_map(of_volume).take(LOSS_WARNINGS_MAX).collect();
    if let Some(more @ 1..) = report.failing_volumes.checked_sub(LOSS_WARNINGS_MAX as u64) {
        let volumes = pluralize(more, "more volume", "more volumes");
        warnings.push(format!("data in {volumes} cannot be read. `hay lost --all` lists the files"));
    }
    if report.abandoned > 0 {
        let contents = pluralize(report.abandoned, "abandoned content", "abandoned contents");
        warnings.push(format!(
            "files with {contents} cannot be read. `hay lost --all` lists them; upload them again or delete them"
        ));
    }
    warnings
}
