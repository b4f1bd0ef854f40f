//! `hay fsck`.

use hay_command::{Exit, Output, Progress, Stop};
use hay_common::clock::SharedClock;
use hay_common::disk::RealDisk;
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes};
use hay_volume_server::store::check::{Cure, Directory, Finding, Report, VolumeReport};

use super::blind;
use crate::ask::is_confirmed;
use crate::flags::FsckArgs;

/// Checks a stopped volume server's directory and, with `--repair`, repairs it.
pub fn fsck(args: &FsckArgs, out: Output, clock: &SharedClock) -> Result<Exit, Stop> {
    let dir = args.dir.as_deref().ok_or_else(|| Stop::usage("name a directory, or say --cluster"))?;
    let unseen = |error| blind(dir, format!("{:#}", anyhow::Error::new(error)));
    let directory = Directory::open(RealDisk::shared(), dir).map_err(unseen)?;
    let progress = Progress::new("checking");
    progress.expect(directory.data_bytes().map_err(unseen)?);
    let checked = directory.check(&|bytes| progress.advance(bytes));
    progress.finish();
    let mut report = checked.map_err(unseen)?;
    if args.repair && !args.dry_run && report.all().any(|finding| finding.cure.is_some()) {
        let inventory = wants_inventory(&report, args.yes)?;
        directory.repair(&mut report, inventory, clock).map_err(unseen)?;
    }
    let left = report.all().filter(|finding| finding.wrong && !finding.cured).count();
    if out.json() {
        out.value(&report)?;
    } else {
        show(&report, args, left as u64, out)?;
    }
    Ok(if left == 0 { Exit::Ok } else { Exit::Failed })
}

/// Asks before rebuilding the inventory, because volumes that are already lost would then go undetected.
fn wants_inventory(report: &Report, yes: bool) -> Result<bool, Stop> {
    let is_lost = report.all().any(|finding| finding.cure == Some(Cure::Inventory));
    if !is_lost || yes {
        return Ok(is_lost);
    }
    let there: Vec<String> = report.volumes.iter().map(|volume| volume.id.to_string()).collect();
    let question = format!(
        "The list of volumes that must be there is lost. Found are: {}.\nMake a list of these? Others will not be missed.",
        if there.is_empty() { "none".to_owned() } else { there.join(", ") }
    );
    is_confirmed(
        &question,
        "the inventory can't be made without asking, and there is no terminal: say --yes. Nothing was changed",
    )
}

fn show(report: &Report, args: &FsckArgs, left: u64, out: Output) -> Result<(), Stop> {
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
    match left {
        0 => out.line("nothing is wrong")?,
        left => out.line(format_args!("{} wrong", counted(left, "thing is", "things are")))?,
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
