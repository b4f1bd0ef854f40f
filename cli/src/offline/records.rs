//! `hay inspect --records` and `--needle`.

use std::io::IoSlice;
use std::ops::ControlFlow;
use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::disk::{Disk, OpenMode, RealDisk};
use hay_common::units::{format_time, pluralize};
use hay_needle::{ALIGN_BYTES, Header, Index, NeedleHeader, NeedlePrefix, ScannedRecord};
use serde_json::{Value, json};

use super::errors::unreadable;
use super::source::RecordFile;
use crate::flags::{InspectArgs, NeedleName};

/// One line of a record listing.
enum Row {
    Record(ScannedRecord),
    /// A byte range in which no record can be read.
    Gap(u64, u64),
}

/// Lists one page of records, including unreadable gaps between them.
pub fn list(file: &RecordFile, args: &InspectArgs, out: Output) -> Result<Exit, CommandError> {
    let from = args.from.max(file.first).next_multiple_of(ALIGN_BYTES as u64);
    let mut next_offset = from;
    let (mut rows, mut next, mut is_intact) = (Vec::new(), None, true);
    let mut visit = |record: ScannedRecord| {
        if rows.len() >= args.limit {
            next = Some(record.offset);
            return ControlFlow::Break(());
        }
        if record.offset > next_offset {
            is_intact = false;
            rows.push(Row::Gap(next_offset, record.offset));
        }
        next_offset = record.offset + record.header.record_len();
        is_intact &= record.intact;
        rows.push(Row::Record(record));
        ControlFlow::Continue(())
    };
    let read = file.records().scan(from, &mut Index::new(), &mut visit, &|_| ());
    let outcome = read.map_err(|error| unreadable(&args.file, error))?;
    let end = file.end().map_err(|error| unreadable(&args.file, error))?;
    let has_bad_tail =
        outcome.torn.is_some() || outcome.corrupt.last().is_some_and(|last| last.range.end == end);
    if next.is_none() && next_offset < end && has_bad_tail {
        is_intact = false;
        rows.push(Row::Gap(next_offset, end));
    }
    if out.json() {
        out.value(&json!({ "records": rows.iter().map(Row::json).collect::<Vec<_>>(), "next": next }))?;
    } else {
        rows.iter().try_for_each(|row| out.line(row.line()))?;
        if let Some(next) = next {
            out.note(format_args!("more: --from {next}"));
        }
    }
    Ok(if is_intact { Exit::Ok } else { Exit::Failed })
}

impl Row {
    fn line(&self) -> String {
        match self {
            Self::Record(record) => line(record),
            Self::Gap(from, to) => {
                format!(
                    "{from:>12}  damaged    {}: no readable record",
                    pluralize(to - from, "byte", "bytes")
                )
            }
        }
    }

    fn json(&self) -> Value {
        match self {
            Self::Record(record) => json(record),
            Self::Gap(from, to) => json!({ "offset": from, "kind": "damaged", "bytes": to - from }),
        }
    }
}

fn line(record: &ScannedRecord) -> String {
    let description = match record.header {
        Header::Needle(NeedleHeader { key, cookie, codec, length }) => {
            let damage = if record.intact { "" } else { "  DAMAGED" };
            format!("needle     {key}/{cookie:?}  {length:>8} bytes  codec {codec}{damage}")
        }
        Header::Tombstone { key, cookie, offset } => format!("tombstone  {key}/{cookie:?}  at {offset}"),
        Header::Batch(batch) => format!(
            "batch      {}, {} bytes, {}; synced to {}",
            pluralize(u64::from(batch.records), "record", "records"),
            batch.bytes,
            format_time(batch.time_ms),
            batch.synced
        ),
    };
    format!("{:>12}  {description}", record.offset)
}

fn json(record: &ScannedRecord) -> Value {
    let offset = record.offset;
    match record.header {
        Header::Needle(NeedleHeader { key, cookie, codec, length }) => json!({
            "offset": offset, "kind": "needle", "key": key.to_string(), "cookie": format!("{cookie:?}"),
            "codec": codec, "length": length, "intact": record.intact,
        }),
        Header::Tombstone { key, cookie, offset: deleted } => json!({
            "offset": offset, "kind": "tombstone", "key": key.to_string(), "cookie": format!("{cookie:?}"),
            "deletes": deleted,
        }),
        Header::Batch(batch) => json!({
            "offset": offset, "kind": "batch", "records": batch.records, "bytes": batch.bytes,
            "time_ms": batch.time_ms, "synced": batch.synced,
        }),
    }
}

/// Finds all needles and tombstones that match `name`. Several needles may share a key.
pub fn find(
    file: &RecordFile,
    args: &InspectArgs,
    name: NeedleName,
    out: Output,
) -> Result<Exit, CommandError> {
    let progress = Progress::new("searching");
    progress.expect(file.end().map_err(|error| unreadable(&args.file, error))?.saturating_sub(file.first));
    let mut matching_records = Vec::new();
    let mut visit = |record: ScannedRecord| {
        let id = match record.header {
            Header::Needle(needle) => Some((needle.key, needle.cookie)),
            Header::Tombstone { key, cookie, .. } => Some((key, cookie)),
            Header::Batch(_) => None,
        };
        if id
            .is_some_and(|(key, cookie)| key == name.key && name.cookie.is_none_or(|wanted| wanted == cookie))
        {
            matching_records.push(record);
        }
        ControlFlow::Continue(())
    };
    let read =
        file.records().scan(file.first, &mut Index::new(), &mut visit, &|bytes| progress.advance(bytes));
    progress.finish();
    read.map_err(|error| unreadable(&args.file, error))?;
    let extracted =
        args.extract.as_deref().map(|target| extract(file, args, &matching_records, target)).transpose()?;
    if out.json() {
        out.value(&json!({ "records": matching_records.iter().map(json).collect::<Vec<_>>(), "extracted": extracted }))?;
    } else {
        for record in &matching_records {
            out.line(line(record))?;
        }
    }
    match matching_records.iter().any(|record| matches!(record.header, Header::Needle(_))) {
        true if matching_records.iter().all(|record| record.intact) => Ok(Exit::Ok),
        true => Ok(Exit::Failed),
        false => {
            let message =
                format!("{} contains no readable needle with that key and cookie", args.file.display());
            Err(CommandError { exit: Exit::NotFound, code: "not_found".into(), message })
        }
    }
}

/// Writes the selected needle's data to `target` and returns its length.
fn extract(
    file: &RecordFile,
    args: &InspectArgs,
    matching_records: &[ScannedRecord],
    target: &Path,
) -> Result<usize, CommandError> {
    let needles = matching_records.iter().filter_map(|record| match record.header {
        Header::Needle(needle) => Some((record, needle)),
        _ => None,
    });
    let mut needles: Vec<_> = needles.collect();
    // A crash can leave duplicates with the same cookie, which count as one needle.
    if needles.iter().any(|(_, needle)| needles.iter().any(|(_, other)| needle.cookie != other.cookie)) {
        return Err(CommandError::usage("several needles have that key; choose one with KEY/COOKIE"));
    }
    needles.sort_by_key(|(record, _)| !record.intact);
    let Some((record, needle)) = needles.first() else { return Ok(0) };
    let len = record.header.record_len() as usize;
    let bytes = file.read(record.offset, len).map_err(|error| unreadable(&args.file, error))?;
    let seeds = file.records().seeds;
    let data = NeedlePrefix::decode(&bytes, seeds, record.offset, needle.key, needle.cookie)
        .and_then(|prefix| prefix.data(&bytes));
    let data = data.map_err(|error| {
        CommandError::local(format!("the needle at offset {}: {error}; nothing was written", record.offset))
    })?;
    let written = RealDisk.open(target, OpenMode::CreateNew).and_then(|new| {
        new.write_all_at(&[IoSlice::new(data)], 0)?;
        new.sync_data()
    });
    written.map_err(|error| CommandError::local(format!("{}: {error}", target.display())))?;
    Ok(data.len())
}
