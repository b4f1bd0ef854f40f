//! `hay volume abandon`.

use std::collections::BTreeSet;

use futures::future::join_all;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::offsite::LossSite;
use serde::Serialize;
use serde_json::json;

use crate::admin::lost_files::{LostFiles, wait_for_audit};
use crate::limits::ABANDON_REQUESTS_MAX;
use crate::support::display::{comma_separated, print};
use crate::support::paging::select_volumes;
use crate::support::prompt::{Confirmation, confirm};

/// Gives up the unreadable data of the `sites`, or if there are none, of all lost volumes. Checks all of them first,
/// so that a refusal changes nothing.
pub async fn volume_abandon(
    sites: &[LossSite],
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let ids = match sites {
        [] => lost_volumes(&context).await?,
        sites => sites.iter().copied().map(VolumeId::from).collect(),
    };
    let mut plans = Vec::new();
    for api::AbandonedVolume { volume, dropped, .. } in send_all(&ids, true, &context).await? {
        plans.push(Plan { volume, dropped, lost_files: LostFiles::list(Some(volume), &context).await? });
    }
    let mut text = plans.iter().map(Plan::text).collect::<Vec<_>>().join("\n");
    let mut is_finished = true;
    if ids.is_empty() {
        // The filers' record of losses is outdated while their leader cannot reach the masters.
        if context.client.cluster_status().await?.degraded {
            let cause = "no volume was abandoned: some data is unreadable, but the filers have recorded no lost volume; \
                         see the causes in `hay cluster status`, and check that the leading filer reaches the masters";
            return Err(CommandError {
                exit: Exit::Failed,
                code: ErrorCode::PreconditionFailed.as_str().into(),
                message: cause.into(),
            });
        }
        text = "no volume has unreadable data".to_owned();
    } else if !dry_run {
        let question = format!(
            "{text}\nAbandon volume {}? These files will give an error until they are uploaded again.",
            comma_separated(ids.iter().copied().map(LossSite::from))
        );
        let no_terminal = "abandoning a volume gives up its lost files, and there is no terminal to confirm on; \
                           check with --dry-run, then add --yes";
        confirm(yes, &question, no_terminal, "no volume was abandoned")?;
        send_all(&ids, false, &context).await?;
        for plan in &mut plans {
            plan.lost_files = LostFiles::list(Some(plan.volume), &context).await?;
            is_finished &= !plan.lost_files.incomplete;
        }
        let outcome = match is_finished {
            true if context.client.losses(None).await?.unreadable_volumes > 0 => {
                "abandoned, but more data is unreadable; see `hay cluster status`"
            }
            true => "abandoned; upload the listed files again, or delete them",
            false => "the filer continues in the background; see `hay cluster status`",
        };
        text = plans.iter().map(Plan::text).chain([outcome.to_owned()]).collect::<Vec<_>>().join("\n");
    }
    print(context.out, &json!({ "dry_run": dry_run, "volumes": plans }), |_| text.clone())?;
    Ok(Exit::Ok)
}

/// Sends the requests concurrently, because each may wait for a dead server.
async fn send_all(
    ids: &[VolumeId],
    dry_run: bool,
    context: &Context,
) -> Result<Vec<api::AbandonedVolume>, CommandError> {
    let mut replies = Vec::new();
    for batch in ids.chunks(ABANDON_REQUESTS_MAX) {
        let requests = batch.iter().map(|volume| context.client.abandon_volume(*volume, dry_run));
        for reply in join_all(requests).await {
            replies.push(reply?);
        }
    }
    Ok(replies)
}

#[derive(Serialize)]
struct Plan {
    volume: VolumeId,
    dropped: bool,
    lost_files: LostFiles,
}

impl Plan {
    fn text(&self) -> String {
        let effect = match self.dropped {
            true => "it has no replica left, and leaves the volume map",
            false => "only its unreadable data is given up",
        };
        format!("volume {}: {effect}; {}", LossSite::from(self.volume), self.lost_files.text())
    }
}

/// The volumes that keep the status from being healthy or block deletions, and that repair cannot restore.
async fn lost_volumes(context: &Context) -> Result<Vec<VolumeId>, CommandError> {
    wait_for_audit(None, context).await?;
    let is_open = |loss: &&api::VolumeLoss| match loss.extent {
        api::LossExtent::Partial => loss.unreadable_contents > 0,
        api::LossExtent::Offline => true,
        api::LossExtent::Missing => !loss.abandoned,
    };
    let losses = context.client.losses(None).await?;
    let mut ids: BTreeSet<VolumeId> = losses.volumes.iter().filter(is_open).map(|loss| loss.volume).collect();
    // A corrupt replica needs an operator even if no file refers to its corrupt needles.
    for id in select_volumes(VolumeId(0), true, |_| true, context).await?.0 {
        let is_harmless = |loss: &api::VolumeLoss| loss.extent == api::LossExtent::Partial && !loss.auditing;
        if !ids.contains(&id) && context.client.losses(Some(id)).await?.volumes.iter().any(is_harmless) {
            ids.insert(id);
        }
    }
    Ok(ids.into_iter().collect())
}
