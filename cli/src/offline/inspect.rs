//! `hay inspect`.

use std::ops::ControlFlow;
use std::path::Path;

use hay_command::{Exit, Output, Progress, Stop};
use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{ClusterId, Epoch, Incarnation, VolumeId};
use hay_common::model::SizeClass;
use hay_common::text::shown;
use hay_common::units::{counted, show_bytes, show_time};
use hay_needle::{Checkpoint, Index, Outcome, State};
use hay_volume_server::store::check::Tally;
use serde::Serialize;

use super::source::{Kind, RecordFile, Source};
use super::{blind, records};
use crate::flags::InspectArgs;

/// Prints the contents of one of a volume server's files.
pub fn inspect(args: &InspectArgs, out: Output) -> Result<Exit, Stop> {
    let path = &args.file;
    match (Source::open(path)?, args.needle) {
        (Source::Records(file), Some(name)) => records::find(&file, args, name, out),
        (Source::Records(file), None) if args.records => records::list(&file, args, out),
        (Source::Records(file), None) => summary(path, &file, out),
        _ if args.records || args.needle.is_some() => {
            Err(Stop::usage(format!("{} has no records: name the .vol beside it", path.display())))
        }
        (Source::State(state), _) => show_state(&state, out),
        (Source::Checkpoint(file), _) => show_checkpoint(path, file.as_ref(), out),
    }
}

/// Summary of a record file.
#[derive(Serialize)]
struct Summary {
    kind: Kind,
    volume: VolumeId,
    incarnation: Incarnation,
    cluster: Option<ClusterId>,
    class: Option<SizeClass>,
    /// The epoch in which the volume was created.
    epoch: Option<Epoch>,
    /// Creation time, in milliseconds since the Unix epoch.
    made_ms: Option<u64>,
    /// Why the superblock is unreadable, if it is.
    superblock: Option<String>,
    /// Offset after the last valid record.
    end: u64,
    /// Number of bytes after `end`: zeros or a torn tail.
    behind: u64,
    /// Number of live needles.
    needles: usize,
    garbage_bytes: u64,
    records: Tally,
    damaged_places: u64,
    /// The first corrupt ranges.
    damaged: Vec<Damaged>,
    /// Offset of the torn tail, if any.
    torn: Option<u64>,
}

#[derive(Serialize)]
struct Damaged {
    from: u64,
    to: u64,
    what: String,
}

fn summary(path: &Path, file: &RecordFile, out: Output) -> Result<Exit, Stop> {
    let end = file.end().map_err(|error| blind(path, error))?;
    let progress = Progress::new("reading");
    progress.expect(end.saturating_sub(file.first));
    let (mut index, mut tally) = (Index::new(), Tally::default());
    let mut seen = |record| {
        tally.count(&record);
        ControlFlow::Continue(())
    };
    let read = file.records().pass(file.first, &mut index, &mut seen, &|bytes| progress.advance(bytes));
    progress.finish();
    let outcome = read.map_err(|error| blind(path, error))?;
    let summary = Summary::of(file, end, outcome, tally, index.len());
    if out.json() {
        out.value(&summary)?;
    } else {
        summary.show(out)?;
    }
    let is_whole = summary.superblock.is_none() && summary.damaged_places == 0 && summary.torn.is_none();
    Ok(if is_whole { Exit::Ok } else { Exit::Failed })
}

impl Summary {
    fn of(file: &RecordFile, end: u64, outcome: Outcome, records: Tally, needles: usize) -> Self {
        let block = file.superblock.as_ref().and_then(|block| block.as_ref().ok());
        let damaged = outcome.corrupt.into_iter().map(|damage| Damaged {
            from: damage.range.start,
            to: damage.range.end,
            what: damage.reason,
        });
        Self {
            kind: file.kind,
            volume: file.volume,
            incarnation: file.incarnation,
            cluster: block.map(|block| block.cluster),
            class: block.map(|block| block.class),
            epoch: block.map(|block| block.epoch),
            made_ms: block.map(|block| block.made_ms).filter(|made_ms| *made_ms > 0),
            superblock: file
                .superblock
                .as_ref()
                .and_then(|block| block.as_ref().err())
                .map(ToString::to_string),
            end: outcome.end,
            behind: end.saturating_sub(outcome.end),
            needles,
            garbage_bytes: outcome.garbage,
            records,
            damaged_places: outcome.corrupt_count,
            damaged: damaged.collect(),
            torn: outcome.torn,
        }
    }

    fn show(&self, out: Output) -> Result<(), Stop> {
        let records = &self.records;
        let what = match self.kind {
            Kind::Volume => "volume",
            Kind::Tombstones => "deletions since the seal of volume",
            Kind::Torn => "what was cut off behind the last synced write of volume",
        };
        let mut fields =
            vec![("file", format!("{what} {}", self.volume)), ("incarnation", self.incarnation.to_string())];
        if let (Some(cluster), Some(class), Some(epoch)) = (self.cluster, self.class, self.epoch) {
            fields.push(("cluster", cluster.to_string()));
            let made = self.made_ms.map_or_else(String::new, |made_ms| format!(", {}", show_time(made_ms)));
            fields.push(("class", format!("{class:?}, made in epoch {epoch}").to_lowercase() + &made));
        }
        let behind = match (self.behind, self.torn) {
            (0, _) | (_, Some(_)) => String::new(),
            (zeros, None) => format!(", then {} of zeros", show_bytes(zeros)),
        };
        fields.push(("records", format!("to offset {}{behind}", self.end)));
        if records.needles > 0 {
            let beyond = (records.record_bytes - records.data_bytes) as f64 / records.needles as f64;
            fields.push((
                "needles",
                format!("{} written, {} there and not deleted", records.needles, self.needles),
            ));
            fields.push((
                "data",
                format!("{}, and {beyond:.1} bytes a needle beyond", show_bytes(records.data_bytes)),
            ));
        }
        fields.push((
            "deleted",
            format!(
                "{} by {}",
                show_bytes(self.garbage_bytes),
                counted(records.tombstones, "tombstone", "tombstones")
            ),
        ));
        if let (Some(oldest), Some(youngest)) = (records.oldest_ms, records.youngest_ms) {
            let batches = counted(records.batches, "batch", "batches");
            fields
                .push(("written", format!("in {batches}, {} to {}", show_time(oldest), show_time(youngest))));
        }
        for (up_to, needles) in &records.sizes {
            fields.push(("", format!("{needles:>12} of up to {}", show_bytes(u64::from(*up_to)))));
        }
        fields.extend(self.wrong().into_iter().map(|what| ("wrong", what)));
        lines(out, &fields)
    }

    fn wrong(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        if let Some(why) = &self.superblock {
            wrong.push(format!("at 0: {why}; the records are read by what the state file beside it says"));
        }
        for Damaged { from, to, what } in &self.damaged {
            wrong.push(format!("at {from}, {}: {what}", counted(to - from, "byte", "bytes")));
        }
        let further = self.damaged_places - self.damaged.len() as u64;
        if further > 0 {
            wrong.push(counted(further, "further place", "further places"));
        }
        if let Some(torn) = self.torn {
            let bytes = counted(self.behind, "byte", "bytes");
            wrong.push(format!(
                "at {torn}, {bytes}: a torn write, acknowledged to nobody; --records --from {torn} shows it"
            ));
        }
        wrong
    }
}

fn lines(out: Output, fields: &[(&str, String)]) -> Result<(), Stop> {
    for (name, value) in fields {
        out.line(format_args!("{name:<13}{}", shown(value)))?;
    }
    Ok(())
}

fn show_state(state: &State, out: Output) -> Result<Exit, Stop> {
    let members: Vec<String> = state.members.iter().map(ToString::to_string).collect();
    if out.json() {
        out.value(&serde_json::json!({
            "kind": "state",
            "volume": state.volume,
            "incarnation": state.incarnation,
            "class": state.class,
            "epoch": state.epoch,
            "sealed": state.sealed,
            "read_only": state.read_only,
            "incomplete": state.incomplete,
            "filling": state.filling,
            "compacted": state.compacted,
            "members": members,
        }))?;
        return Ok(Exit::Ok);
    }
    let yes = |is: bool, what: &str| if is { what.to_owned() } else { "no".to_owned() };
    let alone = || "this server alone".to_owned();
    lines(
        out,
        &[
            ("file", format!("state of volume {}", state.volume)),
            ("incarnation", state.incarnation.to_string()),
            ("class", format!("{:?}", state.class).to_lowercase()),
            ("epoch", format!("{}: appends of lower ones are refused", state.epoch)),
            ("sealed", state.sealed.map_or_else(|| "no".to_owned(), |end| format!("at offset {end}"))),
            ("read-only", state.read_only.clone().unwrap_or_else(|| "no".to_owned())),
            ("incomplete", yes(state.incomplete, "it may have lost needles whose names are not known")),
            ("filling", yes(state.filling, "it is being copied here")),
            ("compacted", yes(state.compacted, "the file has all that the one before it had")),
            ("members", if members.is_empty() { alone() } else { members.join(", ") }),
        ],
    )?;
    Ok(Exit::Ok)
}

/// Verifies only the checkpoint's own checksums. `hay fsck` compares it with its volume.
fn show_checkpoint(path: &Path, file: &dyn DiskFile, out: Output) -> Result<Exit, Stop> {
    let read = |at: u64, len: usize| {
        let mut bytes = vec![0; len];
        read_exact_at(file, &mut bytes, at).map(|()| bytes).map_err(|error| blind(path, error))
    };
    let damaged = |error| Stop::local(format!("{}: {error}", path.display()));
    let len = file.len().map_err(|error| blind(path, error))?;
    let head = read(0, Checkpoint::HEAD_BYTES.min(len as usize))?;
    let (head, mut index, sections) = Checkpoint::decode_any(&head, len).map_err(damaged)?;
    for section in sections {
        let bytes = read(section.range.start, (section.range.end - section.range.start) as usize)?;
        head.load(&section, &bytes, &mut index).map_err(damaged)?;
    }
    if out.json() {
        out.value(&serde_json::json!({
            "kind": "checkpoint",
            "volume": head.volume,
            "incarnation": head.incarnation,
            "covered": head.covered,
            "needles": index.len(),
            "garbage_bytes": head.garbage,
        }))?;
        return Ok(Exit::Ok);
    }
    lines(
        out,
        &[
            ("file", format!("checkpoint of volume {}", head.volume)),
            ("incarnation", head.incarnation.to_string()),
            ("covers", format!("all records below offset {}", head.covered)),
            ("needles", index.len().to_string()),
            ("deleted", show_bytes(head.garbage)),
        ],
    )?;
    Ok(Exit::Ok)
}
