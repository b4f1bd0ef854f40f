//! `hay fsck`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, NodeId};
use hay_common::random::SharedRandom;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, pluralize};
use hay_server::tiers::recorded_directories;
use hay_volume_server::check_shards;
use hay_volume_server::store::StoreError;
use hay_volume_server::store::check::{Directory, Finding, Fix, Report, VolumeReport};
use serde::Serialize;

use super::errors::unreadable;
use super::fsck_metadata::{Checked, FindingJson, Member, MemberJson, open_members, uses_database};
use crate::flags::FsckArgs;
use crate::support::prompt::is_confirmed;

/// The JSON report. `findings` and `volumes` combine all directories, so that a script that reads only these
/// sees every finding.
#[derive(Serialize)]
struct JsonReport<'a> {
    dir: &'a Path,
    node: Option<NodeId>,
    cluster: Option<ClusterId>,
    findings: Vec<AnyFinding<'a>>,
    volumes: Vec<&'a VolumeReport>,
    /// The number of shard files checked.
    shards: u64,
    /// Only for a store with tiers.
    #[serde(skip_serializing_if = "Option::is_none")]
    directories: Option<&'a [Report]>,
    metadata: Vec<MemberJson<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum AnyFinding<'a> {
    Volumes(&'a Finding),
    Metadata(FindingJson<'a>),
}

/// Checks a stopped server's volumes and metadata and, with `--repair`, repairs them.
pub async fn fsck(
    args: FsckArgs,
    out: Output,
    random: SharedRandom,
    clock: SharedClock,
) -> Result<Exit, CommandError> {
    let dir = args.dir.as_deref().ok_or_else(|| CommandError::usage("give a directory or --cluster"))?;
    let store_error = |error: StoreError| unreadable(dir, format!("{:#}", anyhow::Error::new(error)));
    let recorded =
        recorded_directories(&RealDisk, dir).map_err(|error| unreadable(dir, format!("{error:#}")))?;
    let is_tiered = recorded.is_some();
    let is_metadata_only =
        ["master", "filer"].map(|role| dir.join(role).is_dir()).into_iter().filter(|has| *has).count() == 1
            && !dir.join("volume").exists();
    let paths = match recorded {
        Some(tiers) => tiers.into_iter().map(|dir| dir.path).collect(),
        None if is_metadata_only => Vec::new(),
        None => vec![dir.to_owned()],
    };
    // Lock all directories first, so that no server starts between two checks.
    let (mut directories, mut absent_reports) = (Vec::new(), Vec::new());
    for path in &paths {
        match report_if_empty(path).filter(|_| is_tiered) {
            Some(report) => absent_reports.push(report),
            None => directories.push(Directory::open(RealDisk::shared(), path).map_err(store_error)?),
        }
    }
    let members = open_members(dir)?;
    let progress = Progress::new("checking");
    progress
        .expect(directories.iter().map(Directory::data_bytes).sum::<Result<u64, _>>().map_err(store_error)?);
    let checked: Result<Vec<_>, _> =
        directories.iter().map(|directory| directory.check(&|bytes| progress.advance(bytes))).collect();
    progress.finish();
    let mut reports = checked.map_err(store_error)?;
    let shards = reports.iter_mut().map(add_shard_findings).sum::<Result<u64, _>>()?;
    let mut members = members.into_iter().map(Member::check).collect::<Result<Vec<_>, _>>()?;
    if args.repair && !args.dry_run {
        // Ask for all confirmations before any repair, because a failed prompt reports that nothing was
        // changed.
        let answers = reports.iter().map(|report| confirm_inventory(report, args.yes));
        let answers = answers.collect::<Result<Vec<_>, _>>()?;
        let losses = members.iter().map(|member| member.confirm_loss(args.yes));
        let losses = losses.collect::<Result<Vec<_>, _>>()?;
        for (member, _) in members.iter_mut().zip(losses).filter(|(_, is_accepted)| *is_accepted) {
            member.accept_loss(random.as_ref(), clock.as_ref()).await?;
        }
        for ((directory, report), inventory) in directories.iter().zip(&mut reports).zip(answers) {
            if report.all().any(|finding| finding.fix.is_some()) {
                directory.repair(report, inventory, &clock).map_err(store_error)?;
            }
        }
    }
    reports.extend(absent_reports);
    if uses_database(dir) {
        out.note(
            "hay: the filer's metadata is in a database and was not checked; start the server and run \
             `hay fsck --cluster` to compare it with the volumes",
        );
    }
    let remaining_errors =
        reports.iter().flat_map(Report::all).filter(|finding| finding.is_error && !finding.fixed).count();
    let remaining_errors = remaining_errors + members.iter().map(Checked::remaining_errors).sum::<usize>();
    if out.json() {
        out.value(&json_report(dir, &reports, &members, shards, is_tiered))?;
    } else {
        let repair_label = if args.repair && !args.dry_run { "not repaired" } else { "--repair" };
        reports.iter().try_for_each(|report| show_directory(report, repair_label, out))?;
        if shards > 0 {
            out.line(format_args!("{} checked", pluralize(shards, "shard", "shards")))?;
        }
        members.iter().try_for_each(|member| member.show(repair_label, out))?;
        match remaining_errors as u64 {
            0 => out.line("no problems")?,
            count => out.line(pluralize(count, "problem remains", "problems remain"))?,
        }
    }
    Ok(if remaining_errors == 0 { Exit::Ok } else { Exit::Failed })
}

/// Checks the shards in a report's directory, and returns their number. A damaged one has no offline fix, because its
/// intact blocks may be needed for the rebuild.
fn add_shard_findings(report: &mut Report) -> Result<u64, CommandError> {
    let shards =
        check_shards(&RealDisk, &report.dir).map_err(|error| unreadable(&report.dir, error.to_string()))?;
    let advice = "keep the file, start the server and run `hay volume verify` to have the shard rebuilt";
    for (path, problem) in &shards {
        report.findings.extend(problem.iter().map(|problem| error_in(path, format!("{problem}; {advice}"))));
    }
    Ok(shards.len() as u64)
}

fn error_in(path: &Path, message: String) -> Finding {
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Finding { file, offset: None, message, is_error: true, fix: None, fixed: false }
}

/// The report for a recorded directory that is missing or empty. `None` if it has to be checked.
fn report_if_empty(path: &Path) -> Option<Report> {
    let message = match std::fs::read_dir(path).map(|mut entries| entries.next().is_none()) {
        Ok(true) => "the directory is empty; mount its disk, or the next start continues without its volumes",
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            "the directory is missing; mount its disk, or create it empty if the disk is lost"
        }
        Ok(false) | Err(_) => return None,
    };
    Some(Report {
        dir: path.to_owned(),
        node: None,
        cluster: None,
        findings: vec![error_in(path, message.to_owned())],
        volumes: Vec::new(),
    })
}

/// Combines the findings and volumes of all reports. The directory and ids come from the first.
fn json_report<'a>(
    dir: &'a Path,
    reports: &'a [Report],
    members: &'a [Checked],
    shards: u64,
    is_tiered: bool,
) -> JsonReport<'a> {
    let first = reports.first();
    let mut volumes: Vec<_> = reports.iter().flat_map(|report| &report.volumes).collect();
    volumes.sort_by_key(|volume| volume.id);
    let metadata: Vec<_> = members.iter().map(Checked::to_json).collect();
    let findings = reports.iter().flat_map(|report| &report.findings).map(AnyFinding::Volumes);
    let metadata_findings =
        metadata.iter().flat_map(|member| member.findings.clone()).map(AnyFinding::Metadata);
    JsonReport {
        dir: first.map_or(dir, |first| &first.dir),
        node: first.and_then(|first| first.node),
        cluster: first.and_then(|first| first.cluster),
        findings: findings.chain(metadata_findings).collect(),
        volumes,
        shards,
        directories: is_tiered.then_some(reports),
        metadata,
    }
}

/// Asks before rebuilding the inventory, because volumes that are already lost would then go undetected.
fn confirm_inventory(report: &Report, yes: bool) -> Result<bool, CommandError> {
    let is_lost = report.all().any(|finding| finding.fix == Some(Fix::Inventory));
    if !is_lost || yes {
        return Ok(is_lost);
    }
    let present: Vec<String> = report.volumes.iter().map(|volume| volume.id.to_string()).collect();
    let question = format!(
        "{}: the volume inventory is missing. Volumes found: {}.\nRebuild it from these? Volumes that are already lost will go undetected.",
        report.dir.display(),
        if present.is_empty() { "none".to_owned() } else { present.join(", ") }
    );
    is_confirmed(
        &question,
        "rebuilding the inventory needs confirmation, but stdin is not a terminal; add --yes. Nothing was changed",
    )
}

fn show_directory(report: &Report, repair_label: &str, out: Output) -> Result<(), CommandError> {
    let server =
        report.node.map_or_else(|| "a server with a missing id".to_owned(), |node| format!("server {node}"));
    out.line(format_args!(
        "{}: {} of {server}",
        report.dir.display(),
        pluralize(report.volumes.len() as u64, "volume", "volumes")
    ))?;
    report.findings.iter().try_for_each(|finding| out.line(line(finding, repair_label)))?;
    for volume in &report.volumes {
        out.line(heading(volume))?;
        volume.findings.iter().try_for_each(|finding| out.line(line(finding, repair_label)))?;
    }
    Ok(())
}

fn heading(volume: &VolumeReport) -> String {
    let sealed = if volume.sealed { ", sealed" } else { "" };
    let needles = pluralize(volume.needles, "needle", "needles");
    let (bytes, garbage) = (format_bytes(volume.bytes), format_bytes(volume.garbage_bytes));
    format!("volume {}{sealed}: {needles}, {bytes}, {garbage} garbage", volume.id)
}

fn line(finding: &Finding, repair_label: &str) -> String {
    let kind = if finding.is_error { "error" } else { "note" };
    let at = finding.offset.map(|offset| format!(" at {offset}")).unwrap_or_default();
    let fix = finding.fix.map(|fix| {
        let action = match fix {
            Fix::Checkpoint => "rebuild the checkpoint from the data",
            Fix::Tail => "quarantine and truncate the torn tail",
            Fix::Journal => "truncate the journal at this offset",
            Fix::State => "rebuild the state file from the available data",
            Fix::Rewrite => "finish or discard the interrupted rewrite, as at startup",
            Fix::Inventory => "rebuild the inventory from the volumes present",
        };
        format!("\n         {}: {action}", if finding.fixed { "repaired" } else { repair_label })
    });
    escape_lines(&format!("  {kind:<6} {}{at}: {}{}", finding.file, finding.message, fix.unwrap_or_default()))
}

/// Escapes control characters in each line, since file names and reasons may contain them.
fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape_controls).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_or_missing_tier_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path().to_owned(), dir.path().join("missing")] {
            assert!(
                report_if_empty(&path).unwrap().all().any(|finding| finding.is_error),
                "{}",
                path.display()
            );
        }
    }
}
