//! `hay volume abandon`, and the list of lost files that it shares with `hay fsck --cluster`.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::ids::VolumeId;
use hay_http_client::LostFilter;
use serde::Serialize;
use serde_json::json;

use crate::admin::display::{comma_separated, print};
use crate::admin::paging::select_volumes;
use crate::files::lost;
use crate::limits::{LOSS_AUDIT_POLL, LOSS_AUDIT_WAIT, LOST_FILES_SHOWN_MAX};
use crate::prompt::{Confirmation, confirm};

/// The files that cannot be read.
#[derive(Debug, Default, Serialize)]
pub struct LostFiles {
    /// Files whose data may still return.
    pub unreadable: u64,
    pub abandoned: u64,
    /// Whether an audit was still running, so that more may be lost.
    pub incomplete: bool,
    /// The first [`LOST_FILES_SHOWN_MAX`].
    pub files: Vec<api::LostFile>,
}

impl LostFiles {
    /// Lists the files with data in `volume`, or in any volume, once the filer has audited it.
    pub async fn list(volume: Option<VolumeId>, context: &Context) -> Result<Self, CommandError> {
        let mut list = Self { incomplete: !wait_for_audit(volume, context).await?, ..Self::default() };
        lost::for_each(&context.client, &LostFilter { volume, ..LostFilter::default() }, |file| {
            *(if file.abandoned { &mut list.abandoned } else { &mut list.unreadable }) += 1;
            if list.files.len() < LOST_FILES_SHOWN_MAX {
                list.files.push(file);
            }
            Ok(())
        })
        .await?;
        Ok(list)
    }

    /// A summary, then one line for each file.
    pub fn text(&self) -> String {
        let count = self.unreadable + self.abandoned;
        let mut lines =
            vec![format!("lost files: {} unreadable, {} abandoned", self.unreadable, self.abandoned)];
        lines.extend(self.files.iter().map(|file| format!("  {}", lost::line(file))));
        if let more @ 1.. = count - self.files.len() as u64 {
            lines.push(format!("  … and {more} more; `hay lost --all` lists all"));
        }
        if self.incomplete {
            lines.push("  volumes are still being audited, so more files may be lost".to_owned());
        }
        lines.join("\n")
    }
}

/// Returns false if the audit did not end within [`LOSS_AUDIT_WAIT`].
async fn wait_for_audit(volume: Option<VolumeId>, context: &Context) -> Result<bool, CommandError> {
    let mut waited = Duration::ZERO;
    let started = context.clock.monotonic();
    while context.client.losses(volume).await?.is_auditing() {
        if waited.is_zero() {
            context.out.note("waiting for the filer to find the unreadable contents …");
        } else if waited >= LOSS_AUDIT_WAIT {
            return Ok(false);
        }
        tokio::time::sleep(LOSS_AUDIT_POLL).await;
        waited = context.clock.monotonic().saturating_sub(started);
    }
    Ok(true)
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
        format!("volume {}: {effect}; {}", self.volume, self.lost_files.text())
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

/// Gives up the unreadable data of the volumes `ids`, or without ids of all lost volumes. Checks all of them first,
/// so that a refusal changes nothing.
pub async fn volume_abandon(
    ids: &[u32],
    Confirmation { dry_run, yes }: Confirmation,
    context: Context,
) -> Result<Exit, CommandError> {
    let ids = match ids {
        [] => lost_volumes(&context).await?,
        ids => ids.iter().copied().map(VolumeId).collect(),
    };
    let mut plans = Vec::new();
    for &volume in &ids {
        let dropped = context.client.abandon_volume(volume, true).await?.dropped;
        plans.push(Plan { volume, dropped, lost_files: LostFiles::list(Some(volume), &context).await? });
    }
    let mut text = plans.iter().map(Plan::text).collect::<Vec<_>>().join("\n");
    let mut is_finished = true;
    if ids.is_empty() {
        text = "no volume has unreadable data".to_owned();
    } else if !dry_run {
        let question = format!(
            "{text}\nAbandon volume {}? These files will give an error until they are uploaded again.",
            comma_separated(&ids)
        );
        let no_terminal = "abandoning a volume gives up its lost files, and there is no terminal to confirm on; \
                           check with --dry-run, then add --yes";
        confirm(yes, &question, no_terminal, "no volume was abandoned")?;
        for plan in &plans {
            context.client.abandon_volume(plan.volume, false).await?;
        }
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
