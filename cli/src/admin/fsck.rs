//! `hay fsck --cluster`: scrubs the metadata, and checks that the volumes and the metadata are consistent.

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::offsite::LossSite;
use hay_common::units::{format_bytes, pluralize};
use serde::Serialize;
use serde_json::json;

use super::lost_files::LostFiles;
use super::metadata_scrub::{Scrubbed, scrub_metadata};
use crate::flags::FsckArgs;
use crate::limits::UNREADABLE_SAMPLE_MAX;
use crate::support::display::{print, text};
use crate::support::paging::select_volumes;
use crate::support::prompt::is_confirmed;

/// Totals of the scan for orphan needles, which no metadata references.
#[derive(Debug, Default)]
struct OrphanScan {
    needles: u64,
    orphans: u64,
    orphan_bytes: u64,
    /// Number of unreferenced needles that are too recent to count as orphans.
    recent: u64,
    removed: u64,
    problems: Vec<VolumeProblem>,
}

/// A volume that could not be checked.
#[derive(Debug, Serialize)]
struct VolumeProblem {
    volume: VolumeId,
    message: String,
}

/// Results of reading the contents that files reference.
#[derive(Debug, Default)]
struct ContentScan {
    checked: u64,
    unreadable: u64,
    /// The first `UNREADABLE_SAMPLE_MAX` unreadable copies.
    sample: Vec<api::UnreadableCopy>,
}

/// Checks a running cluster and, with `--repair`, deletes orphan needles.
pub async fn fsck_cluster(args: FsckArgs, context: Context) -> Result<Exit, CommandError> {
    let metadata = scrub_metadata(&context).await?;
    // Damaged metadata must not decide what is an orphan.
    let is_damaged = metadata.iter().any(Scrubbed::is_damaged);
    let volumes = if is_damaged { Vec::new() } else { sealed_volumes(&context).await? };
    let mut scan = scan_volumes(&volumes, Removal::None, &context).await?;
    let may_remove = args.repair && !args.dry_run && scan.orphans > 0;
    if may_remove && (args.yes || confirm_removal(&scan)?) {
        let found = pluralize(scan.orphans, "orphan needle", "orphan needles");
        let removal = if args.delete_older { Removal::All } else { Removal::SinceMetadata };
        scan = scan_volumes(&volumes, removal, &context).await?;
        context.out.note(format_args!("the first scan found {found}"));
    }
    let contents = if is_damaged { ContentScan::default() } else { scan_contents(&context).await? };
    let lost = if is_damaged { None } else { Some(LostFiles::list(None, &context).await?) };
    let result = json!({
        "metadata": metadata,
        "volumes": volumes.len(),
        "needles": scan.needles,
        "orphans": scan.orphans,
        "stray_bytes": scan.orphan_bytes,
        // Unreferenced needles that are too recent to count as orphans.
        "young": scan.recent,
        "removed": scan.removed,
        "problems": scan.problems,
        "copies": contents.checked,
        // The number of unreadable copies, and a sample of them.
        "unread_copies": contents.unreadable,
        "unread": contents.sample,
        "lost_files": lost,
    });
    let rest = match is_damaged {
        true => {
            "nothing else was checked; repeat the check when `hay cluster status` shows the repair".to_owned()
        }
        false => report(&scan, volumes.len(), &contents),
    };
    let lines: Vec<String> = metadata
        .iter()
        .flat_map(Scrubbed::lines)
        .chain([rest])
        .chain(lost.iter().map(LostFiles::text))
        .collect();
    print(context.out, &result, |_| lines.join("\n"))?;
    let is_readable =
        contents.unreadable == 0 && lost.is_none_or(|lost| lost.unreadable == 0 && !lost.incomplete);
    let is_consistent = scan.orphans <= scan.removed && is_readable && scan.problems.is_empty();
    Ok(if is_consistent && !metadata.iter().any(Scrubbed::has_problem) { Exit::Ok } else { Exit::Failed })
}

/// Returns the ids of all sealed volumes, following pagination to the end.
async fn sealed_volumes(context: &Context) -> Result<Vec<VolumeId>, CommandError> {
    let mut volumes: Vec<VolumeId> = Vec::new();
    loop {
        let after = volumes.last().copied().unwrap_or_default();
        let (ids, has_more) =
            select_volumes(after, false, |volume| volume.state == VolumeState::Sealed, context).await?;
        volumes.extend(ids);
        if !has_more {
            return Ok(volumes);
        }
    }
}

fn confirm_removal(scan: &OrphanScan) -> Result<bool, CommandError> {
    let question = format!(
        "Sealed volumes hold {} ({}) that no metadata references, out of {}. If metadata was lost, these are \
         all that remains of the files.\nDelete them?",
        pluralize(scan.orphans, "orphan needle", "orphan needles"),
        format_bytes(scan.orphan_bytes),
        scan.needles,
    );
    is_confirmed(
        &question,
        "deleting orphan needles is permanent, and there is no terminal to confirm on; add --yes",
    )
}

/// Which orphans a scan deletes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    None,
    SinceMetadata,
    All,
}

async fn scan_volumes(
    volumes: &[VolumeId],
    mut removal: Removal,
    context: &Context,
) -> Result<OrphanScan, CommandError> {
    let mut scan = OrphanScan::default();
    for &volume in volumes {
        let mut from: Option<String> = None;
        loop {
            let page = match removal {
                Removal::None => context.client.check_volume(volume, from.as_deref(), false).await,
                Removal::SinceMetadata => context.client.check_volume(volume, from.as_deref(), true).await,
                Removal::All => context.client.remove_older_orphans(volume, from.as_deref()).await,
            };
            let page = match page.map_err(CommandError::from) {
                Ok(page) => page,
                Err(error) if error.is_fatal() => return Err(error),
                Err(error) => {
                    scan.problems.push(VolumeProblem { volume, message: error.message });
                    if removal == Removal::None || error.code != ErrorCode::PreconditionFailed.as_str() {
                        break;
                    }
                    // A refusal puts the metadata in doubt, so all further orphans are only counted.
                    removal = Removal::None;
                    continue;
                }
            };
            scan.needles += page.needles;
            scan.orphans += page.orphans;
            scan.orphan_bytes += page.orphan_bytes;
            scan.recent += page.recent;
            scan.removed += page.removed;
            scan.problems.extend(page.problem.map(|message| VolumeProblem { volume, message }));
            from = page.next;
            if from.is_none() {
                break;
            }
        }
    }
    Ok(scan)
}

async fn scan_contents(context: &Context) -> Result<ContentScan, CommandError> {
    let (mut scan, mut after) = (ContentScan::default(), None::<String>);
    loop {
        let page = context.client.check_contents(after.as_deref()).await?;
        scan.checked += page.copies;
        scan.unreadable += page.unreadable.len() as u64;
        scan.sample.extend(page.unreadable);
        scan.sample.truncate(UNREADABLE_SAMPLE_MAX);
        after = page.next;
        if after.is_none() {
            return Ok(scan);
        }
    }
}

fn report(scan: &OrphanScan, volumes: usize, contents: &ContentScan) -> String {
    let mut lines = vec![format!(
        "checked {}: {} needles, {} orphans ({}), {} deleted; {} unreferenced needles are too recent to count as orphans",
        pluralize(volumes as u64, "sealed volume", "sealed volumes"),
        scan.needles,
        scan.orphans,
        format_bytes(scan.orphan_bytes),
        scan.removed,
        scan.recent,
    )];
    for VolumeProblem { volume, message } in &scan.problems {
        lines.push(format!("  volume {volume}: {}", text(message)));
    }
    lines.push(format!(
        "checked {} referenced contents: {} unreadable",
        contents.checked, contents.unreadable
    ));
    for copy in &contents.sample {
        let state = if copy.lost { "is lost" } else { "is currently unreadable" };
        lines.push(format!(
            "  {} in volume {} {state}: {}",
            text(&copy.hash),
            LossSite::from(copy.volume),
            text(&copy.problem)
        ));
    }
    let unlisted = contents.unreadable - contents.sample.len() as u64;
    if unlisted > 0 {
        lines.push(format!("  … and {unlisted} more"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::{MockGateway, sample_volume};

    #[tokio::test]
    async fn all_sealed_volumes_are_listed_across_pages() {
        let page = |ids: std::ops::Range<u32>, next: Option<u32>| {
            let volume =
                |id| sample_volume(json!({ "id": id, "state": if id == 7 { "writable" } else { "sealed" } }));
            json!({ "volumes": ids.map(volume).collect::<Vec<_>>(), "next": next, "version": 1 })
        };
        // The first page has more volumes than `select_volumes` returns in one call.
        let gateway = MockGateway::start([page(1..1_101, Some(1_100)), page(1_002..1_301, None)]).await;
        let volumes = sealed_volumes(&gateway.context()).await.unwrap();
        assert!(volumes.into_iter().eq((1..1_301).filter(|id| *id != 7).map(VolumeId)));
    }

    #[tokio::test]
    async fn unreadable_copies_are_all_counted_and_sampled() {
        let copy = json!({ "hash": "ab", "volume": 3, "lost": true, "problem": "a:1: no such needle" });
        let page = |next| json!({ "copies": 256, "unread": vec![copy.clone(); 80], "next": next });
        let gateway = MockGateway::start([page(Some("cd")), page(None)]).await;
        let scan = scan_contents(&gateway.context()).await.unwrap();
        assert_eq!((scan.checked, scan.unreadable, scan.sample.len()), (512, 160, UNREADABLE_SAMPLE_MAX));
    }
}
