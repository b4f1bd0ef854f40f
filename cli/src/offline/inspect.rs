//! `hay inspect`.

use std::ops::ControlFlow;
use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{ClusterId, Epoch, Incarnation, VolumeId};
use hay_common::model::SizeClass;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, format_time, pluralize};
use hay_needle::{Checkpoint, Index, Outcome, State};
use hay_volume_server::store::check::RecordStats;
use serde::Serialize;

use super::errors::unreadable;
use super::records;
use super::source::{Kind, RecordFile, Source};
use crate::flags::InspectArgs;

/// Prints the contents of one of a volume server's files.
pub fn inspect(args: &InspectArgs, out: Output) -> Result<Exit, CommandError> {
    let path = &args.file;
    match (Source::open(path)?, args.needle) {
        (Source::Records(file), Some(name)) => records::find(&file, args, name, out),
        (Source::Records(file), None) if args.records => records::list(&file, args, out),
        (Source::Records(file), None) => summary(path, &file, out),
        _ if args.records || args.needle.is_some() => Err(CommandError::usage(format!(
            "{} contains no records; inspect the volume's .vol file instead",
            path.display()
        ))),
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
    #[serde(rename = "made_ms")]
    created_ms: Option<u64>,
    /// Why the superblock is unreadable, if it is.
    #[serde(rename = "superblock")]
    superblock_error: Option<String>,
    /// Offset after the last valid record.
    end: u64,
    /// Number of bytes after `end`: zeros or a torn tail.
    #[serde(rename = "behind")]
    trailing_bytes: u64,
    /// Number of live needles.
    needles: usize,
    garbage_bytes: u64,
    records: RecordStats,
    #[serde(rename = "damaged_places")]
    corrupt_count: u64,
    /// The first corrupt ranges.
    #[serde(rename = "damaged")]
    corrupt_ranges: Vec<CorruptRange>,
    /// Offset of the torn tail, if any.
    #[serde(rename = "torn")]
    torn_tail_offset: Option<u64>,
}

#[derive(Serialize)]
struct CorruptRange {
    from: u64,
    to: u64,
    #[serde(rename = "what")]
    reason: String,
}

fn summary(path: &Path, file: &RecordFile, out: Output) -> Result<Exit, CommandError> {
    let end = file.end().map_err(|error| unreadable(path, error))?;
    let progress = Progress::new("reading");
    progress.expect(end.saturating_sub(file.first));
    let (mut index, mut stats) = (Index::new(), RecordStats::default());
    let mut visit = |record| {
        stats.count(&record);
        ControlFlow::Continue(())
    };
    let read = file.records().scan(file.first, &mut index, &mut visit, &|bytes| progress.advance(bytes));
    progress.finish();
    let outcome = read.map_err(|error| unreadable(path, error))?;
    let summary = Summary::new(file, end, outcome, stats, index.len());
    if out.json() {
        out.value(&summary)?;
    } else {
        summary.show(out)?;
    }
    let is_intact = summary.superblock_error.is_none()
        && summary.corrupt_count == 0
        && summary.torn_tail_offset.is_none();
    Ok(if is_intact { Exit::Ok } else { Exit::Failed })
}

impl Summary {
    fn new(file: &RecordFile, end: u64, outcome: Outcome, records: RecordStats, needles: usize) -> Self {
        let superblock = file.superblock.as_ref().and_then(|superblock| superblock.as_ref().ok());
        let corrupt_ranges = outcome.corrupt.into_iter().map(|damage| CorruptRange {
            from: damage.range.start,
            to: damage.range.end,
            reason: damage.reason,
        });
        Self {
            kind: file.kind,
            volume: file.volume,
            incarnation: file.incarnation,
            cluster: superblock.map(|superblock| superblock.cluster),
            class: superblock.map(|superblock| superblock.class),
            epoch: superblock.map(|superblock| superblock.epoch),
            created_ms: superblock
                .map(|superblock| superblock.created_ms)
                .filter(|created_ms| *created_ms > 0),
            superblock_error: file
                .superblock
                .as_ref()
                .and_then(|superblock| superblock.as_ref().err())
                .map(ToString::to_string),
            end: outcome.end,
            trailing_bytes: end.saturating_sub(outcome.end),
            needles,
            garbage_bytes: outcome.garbage,
            records,
            corrupt_count: outcome.corrupt_count,
            corrupt_ranges: corrupt_ranges.collect(),
            torn_tail_offset: outcome.torn,
        }
    }

    fn show(&self, out: Output) -> Result<(), CommandError> {
        let records = &self.records;
        let description = match self.kind {
            Kind::Volume => "volume",
            Kind::Tombstones => "tombstone journal of volume",
            Kind::Torn => "quarantined torn tail of volume",
        };
        let mut fields = vec![
            ("file", format!("{description} {}", self.volume)),
            ("incarnation", self.incarnation.to_string()),
        ];
        if let (Some(cluster), Some(class), Some(epoch)) = (self.cluster, self.class, self.epoch) {
            fields.push(("cluster", cluster.to_string()));
            let created = self.created_ms.map_or_else(String::new, |ms| format!(", {}", format_time(ms)));
            fields.push(("class", format!("{class:?}, created in epoch {epoch}").to_lowercase() + &created));
        }
        let padding = match (self.trailing_bytes, self.torn_tail_offset) {
            (0, _) | (_, Some(_)) => String::new(),
            (zeros, None) => format!(", then {} of zeros", format_bytes(zeros)),
        };
        fields.push(("records", format!("to offset {}{padding}", self.end)));
        if records.needles > 0 {
            let overhead = (records.record_bytes - records.data_bytes) as f64 / records.needles as f64;
            fields.push(("needles", format!("{} written, {} live", records.needles, self.needles)));
            fields.push((
                "data",
                format!(
                    "{}, plus {overhead:.1} bytes of overhead per needle",
                    format_bytes(records.data_bytes)
                ),
            ));
        }
        fields.push((
            "deleted",
            format!(
                "{} by {}",
                format_bytes(self.garbage_bytes),
                pluralize(records.tombstones, "tombstone", "tombstones")
            ),
        ));
        if let (Some(oldest), Some(newest)) = (records.oldest_ms, records.newest_ms) {
            let batches = pluralize(records.batches, "batch", "batches");
            fields.push((
                "written",
                format!("in {batches}, {} to {}", format_time(oldest), format_time(newest)),
            ));
        }
        for (up_to, needles) in &records.sizes {
            fields.push(("", format!("{needles:>12} of up to {}", format_bytes(u64::from(*up_to)))));
        }
        fields.extend(self.problems().into_iter().map(|problem| ("error", problem)));
        print_fields(out, &fields)
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if let Some(cause) = &self.superblock_error {
            problems.push(format!(
                "at 0: {cause}; the records were read with the ids in the volume's state file"
            ));
        }
        for CorruptRange { from, to, reason } in &self.corrupt_ranges {
            problems.push(format!("at {from}, {}: {reason}", pluralize(to - from, "byte", "bytes")));
        }
        let unlisted = self.corrupt_count - self.corrupt_ranges.len() as u64;
        if unlisted > 0 {
            problems.push(pluralize(unlisted, "more corrupt range", "more corrupt ranges"));
        }
        if let Some(torn) = self.torn_tail_offset {
            let bytes = pluralize(self.trailing_bytes, "byte", "bytes");
            problems.push(format!(
                "at {torn}, {bytes}: torn write that was never acknowledged; --records --from {torn} shows it"
            ));
        }
        problems
    }
}

fn print_fields(out: Output, fields: &[(&str, String)]) -> Result<(), CommandError> {
    for (name, value) in fields {
        out.line(format_args!("{name:<13}{}", escape_controls(value)))?;
    }
    Ok(())
}

fn show_state(state: &State, out: Output) -> Result<Exit, CommandError> {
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
    let describe_flag = |is_set: bool, text: &str| if is_set { text.to_owned() } else { "no".to_owned() };
    let this_server = || "this server only".to_owned();
    print_fields(
        out,
        &[
            ("file", format!("state of volume {}", state.volume)),
            ("incarnation", state.incarnation.to_string()),
            ("class", format!("{:?}", state.class).to_lowercase()),
            ("epoch", format!("{} (appends with a lower epoch are rejected)", state.epoch)),
            ("sealed", state.sealed.map_or_else(|| "no".to_owned(), |end| format!("at offset {end}"))),
            ("read-only", state.read_only.clone().unwrap_or_else(|| "no".to_owned())),
            ("incomplete", describe_flag(state.incomplete, "yes: unknown needles may be missing")),
            ("filling", describe_flag(state.filling, "yes: the replica is still being copied")),
            (
                "compacted",
                describe_flag(state.compacted, "yes: the file has every live needle of its predecessor"),
            ),
            ("members", if members.is_empty() { this_server() } else { members.join(", ") }),
        ],
    )?;
    Ok(Exit::Ok)
}

/// Verifies only the checkpoint's own checksums. `hay fsck` compares it with its volume.
fn show_checkpoint(path: &Path, file: &dyn DiskFile, out: Output) -> Result<Exit, CommandError> {
    let read = |at: u64, len: usize| {
        let mut bytes = vec![0; len];
        read_exact_at(file, &mut bytes, at).map(|()| bytes).map_err(|error| unreadable(path, error))
    };
    let decode_error = |error| CommandError::local(format!("{}: {error}", path.display()));
    let len = file.len().map_err(|error| unreadable(path, error))?;
    let header = read(0, Checkpoint::HEADER_BYTES.min(len as usize))?;
    let (header, mut index, sections) = Checkpoint::decode_any(&header, len).map_err(decode_error)?;
    for section in sections {
        let bytes = read(section.range.start, (section.range.end - section.range.start) as usize)?;
        header.load(&section, &bytes, &mut index).map_err(decode_error)?;
    }
    if out.json() {
        out.value(&serde_json::json!({
            "kind": "checkpoint",
            "volume": header.volume,
            "incarnation": header.incarnation,
            "covered": header.covered,
            "needles": index.len(),
            "garbage_bytes": header.garbage,
        }))?;
        return Ok(Exit::Ok);
    }
    print_fields(
        out,
        &[
            ("file", format!("checkpoint of volume {}", header.volume)),
            ("incarnation", header.incarnation.to_string()),
            ("covers", format!("all records below offset {}", header.covered)),
            ("needles", index.len().to_string()),
            ("deleted", format_bytes(header.garbage)),
        ],
    )?;
    Ok(Exit::Ok)
}
