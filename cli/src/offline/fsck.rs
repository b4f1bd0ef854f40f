//! `hay fsck`.

use std::path::Path;

use hay_command::{Exit, Output, Progress, Stop};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes};
use hay_server::tiers::recorded_directories;
use hay_volume_server::store::StoreError;
use hay_volume_server::store::check::{Cure, Directory, Finding, Report, VolumeReport};
use serde::Serialize;

use super::blind;
use crate::ask::is_confirmed;
use crate::flags::FsckArgs;

/// The JSON of a store with tiers. `all` keeps the fields of a single directory, so that scripts see every
/// finding.
#[derive(Serialize)]
struct TieredReport<'a> {
    #[serde(flatten)]
    all: Report,
    directories: &'a [Report],
}

/// Checks a stopped server's volume directories and, with `--repair`, repairs them.
pub fn fsck(args: &FsckArgs, out: Output, clock: &SharedClock) -> Result<Exit, Stop> {
    let dir = args.dir.as_deref().ok_or_else(|| Stop::usage("name a directory, or say --cluster"))?;
    let unseen = |error: StoreError| blind(dir, format!("{:#}", anyhow::Error::new(error)));
    let recorded = recorded_directories(&RealDisk, dir).map_err(|error| blind(dir, format!("{error:#}")))?;
    let is_tiered = recorded.is_some();
    let paths =
        recorded.map_or_else(|| vec![dir.to_owned()], |all| all.into_iter().map(|dir| dir.path).collect());
    // Lock all directories first, so that no server starts between two checks.
    let (mut directories, mut absent) = (Vec::new(), Vec::new());
    for path in &paths {
        match without_files(path).filter(|_| is_tiered) {
            Some(report) => absent.push(report),
            None => directories.push(Directory::open(RealDisk::shared(), path).map_err(unseen)?),
        }
    }
    let progress = Progress::new("checking");
    progress.expect(directories.iter().map(Directory::data_bytes).sum::<Result<u64, _>>().map_err(unseen)?);
    let checked: Result<Vec<_>, _> =
        directories.iter().map(|directory| directory.check(&|bytes| progress.advance(bytes))).collect();
    progress.finish();
    let mut reports = checked.map_err(unseen)?;
    if args.repair && !args.dry_run {
        // Ask all questions first, because a refusal promises that nothing was changed.
        let answers = reports.iter().map(|report| wants_inventory(report, args.yes));
        let answers = answers.collect::<Result<Vec<_>, _>>()?;
        for ((directory, report), inventory) in directories.iter().zip(&mut reports).zip(answers) {
            if report.all().any(|finding| finding.cure.is_some()) {
                directory.repair(report, inventory, clock).map_err(unseen)?;
            }
        }
    }
    reports.extend(absent);
    let left = reports.iter().flat_map(Report::all).filter(|finding| finding.wrong && !finding.cured).count();
    if !out.json() {
        show(&reports, args, left as u64, out)?;
    } else if is_tiered {
        out.value(&TieredReport { all: merged(dir, &reports), directories: &reports })?;
    } else {
        out.value(&merged(dir, &reports))?;
    }
    Ok(if left == 0 { Exit::Ok } else { Exit::Failed })
}

/// The report for a recorded directory that is missing or empty. `None` if it has to be checked.
fn without_files(path: &Path) -> Option<Report> {
    let what = match std::fs::read_dir(path).map(|mut entries| entries.next().is_none()) {
        Ok(true) => "the directory is empty; mount its disk, or the next start continues without its volumes",
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            "the directory is missing; mount its disk, or create it empty if the disk is lost"
        }
        Ok(false) | Err(_) => return None,
    };
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let finding =
        Finding { file, offset: None, what: what.to_owned(), wrong: true, cure: None, cured: false };
    Some(Report {
        dir: path.to_owned(),
        node: None,
        cluster: None,
        findings: vec![finding],
        volumes: Vec::new(),
    })
}

/// The first report, with the findings and volumes of all.
fn merged(dir: &Path, reports: &[Report]) -> Report {
    let first = reports.first();
    let mut volumes: Vec<_> = reports.iter().flat_map(|report| report.volumes.clone()).collect();
    volumes.sort_by_key(|volume| volume.id);
    Report {
        dir: first.map_or(dir, |first| &first.dir).to_owned(),
        node: first.and_then(|first| first.node),
        cluster: first.and_then(|first| first.cluster),
        findings: reports.iter().flat_map(|report| report.findings.clone()).collect(),
        volumes,
    }
}

/// Asks before rebuilding the inventory, because volumes that are already lost would then go undetected.
fn wants_inventory(report: &Report, yes: bool) -> Result<bool, Stop> {
    let is_lost = report.all().any(|finding| finding.cure == Some(Cure::Inventory));
    if !is_lost || yes {
        return Ok(is_lost);
    }
    let there: Vec<String> = report.volumes.iter().map(|volume| volume.id.to_string()).collect();
    let question = format!(
        "{}: The list of volumes that must be there is lost. Found are: {}.\nMake a list of these? Others will not be missed.",
        report.dir.display(),
        if there.is_empty() { "none".to_owned() } else { there.join(", ") }
    );
    is_confirmed(
        &question,
        "the inventory can't be made without asking, and there is no terminal: say --yes. Nothing was changed",
    )
}

fn show(reports: &[Report], args: &FsckArgs, left: u64, out: Output) -> Result<(), Stop> {
    reports.iter().try_for_each(|report| show_directory(report, args, out))?;
    match left {
        0 => out.line("nothing is wrong")?,
        left => out.line(format_args!("{} wrong", counted(left, "thing is", "things are")))?,
    }
    Ok(())
}

fn show_directory(report: &Report, args: &FsckArgs, out: Output) -> Result<(), Stop> {
    let whose =
        report.node.map_or_else(|| "a server whose id is lost".to_owned(), |node| format!("server {node}"));
    out.line(format_args!(
        "{}: {} of {whose}",
        report.dir.display(),
        counted(report.volumes.len() as u64, "volume", "volumes")
    ))?;
    let does = if args.repair && !args.dry_run { "not repaired" } else { "--repair" };
    report.findings.iter().try_for_each(|finding| out.line(line(finding, does)))?;
    for volume in &report.volumes {
        out.line(heading(volume))?;
        volume.findings.iter().try_for_each(|finding| out.line(line(finding, does)))?;
    }
    Ok(())
}

fn heading(volume: &VolumeReport) -> String {
    let sealed = if volume.sealed { ", sealed" } else { "" };
    let needles = counted(volume.needles, "needle", "needles");
    let (bytes, garbage) = (show_bytes(volume.bytes), show_bytes(volume.garbage_bytes));
    format!("volume {}{sealed}: {needles}, {bytes}, {garbage} of it garbage", volume.id)
}

fn line(finding: &Finding, does: &str) -> String {
    let kind = if finding.wrong { "wrong" } else { "note" };
    let at = finding.offset.map(|offset| format!(" at {offset}")).unwrap_or_default();
    let cure = finding.cure.map(|cure| {
        let what = match cure {
            Cure::Checkpoint => "written anew from the data",
            Cure::Tail => "what follows is set aside and cut off",
            Cure::Journal => "cut off there",
            Cure::State => "written anew, as far as it can be told",
            Cure::Settle => "finished as by a start",
            Cure::Inventory => "made of the volumes that are there",
        };
        format!("\n         {}: {what}", if finding.cured { "repaired" } else { does })
    });
    shown_lines(&format!("  {kind:<6} {}{at}: {}{}", finding.file, finding.what, cure.unwrap_or_default()))
}

/// Escapes control characters in each line, since file names and reasons may contain them.
fn shown_lines(text: &str) -> String {
    text.split('\n').map(shown).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_or_missing_tier_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        for path in [dir.path().to_owned(), dir.path().join("missing")] {
            assert!(without_files(&path).unwrap().all().any(|finding| finding.wrong), "{}", path.display());
        }
    }
}
