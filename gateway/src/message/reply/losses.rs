//! Converts the filer's report of losses to the API's types and to warnings.

use hay_api as api;
use hay_cluster_client::filer::losses::{Abandonment, Extent, LossReport, VolumeLoss};
use hay_common::ids::VolumeId;
use hay_common::offsite::LossSite;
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
        let volume = LossSite::from(*volume);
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
            count => pluralize(count, "chunk", "chunks"),
        };
        Some(format!(
            "{amount} in volume {volume} cannot be read ({}). `hay lost --all --volume {volume}` lists the \
             files. Bring the data back, upload the files again, or run `hay volume abandon {volume}`",
            loss.reason
        ))
    };
    let mut warnings: Vec<String> = report.volumes.iter().filter_map(of_volume).collect();
    if let more @ 1.. =
        (warnings.len() as u64).max(report.failing_volumes).saturating_sub(LOSS_WARNINGS_MAX as u64)
    {
        warnings.truncate(LOSS_WARNINGS_MAX);
        let volumes = pluralize(more, "more volume", "more volumes");
        warnings.push(format!("data in {volumes} cannot be read. `hay lost --all` lists the files"));
    }
    if report.abandoned > 0 {
        let advice = "`hay lost --all` lists them; upload them again or delete them";
        warnings.push(format!("some files were abandoned and cannot be read. {advice}"));
    }
    warnings
}
