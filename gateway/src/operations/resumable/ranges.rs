//! Reports which pieces of an upload have been received.
//!
//! A piece is the numbered body that a client sends. The HTTP API and error messages call it a chunk, but it
//! may be stored as several storage chunks.

use hay_cluster_client::filer::requests::UploadChunks;
use hay_cluster_client::filer::{Run, Upload};
use hay_common::error::{ErrorCode, Failure};

use super::UploadHandle;
use crate::app::App;
use crate::identity::auth::token;

/// Maximum ranges listed in an error message.
const LISTED_RANGES_MAX: usize = 16;

/// An inclusive range of piece numbers.
pub(crate) type Range = (u64, u64);

/// Returns the pieces that a run of consecutive storage chunks covers.
fn pieces(run: &Run, piece_bytes: u64) -> Range {
    (run.offset / piece_bytes, (run.offset + run.bytes).saturating_sub(1) / piece_bytes)
}

/// Appends a range, merging it with the last one if they touch.
fn push(ranges: &mut Vec<Range>, range: Range) {
    match ranges.last_mut() {
        Some(previous) if previous.1 + 1 >= range.0 => previous.1 = range.1,
        _ => ranges.push(range),
    }
}

/// Returns up to `max` ranges of received pieces, starting at storage chunk `from`, and the storage chunk at
/// which to continue if there are more.
pub(crate) async fn received(
    app: &App,
    handle: &UploadHandle,
    upload: &Upload,
    mut from: u32,
    max: usize,
) -> Result<(Vec<Range>, Option<u32>), Failure> {
    let piece_bytes = upload.piece_bytes.map_or(u64::MAX, u64::from);
    let mut ranges = Vec::new();
    loop {
        let query = UploadChunks { upload: handle.id, from, with_chunks: false };
        let page = app.deps.filer.call(token(&handle.caller), query).await?;
        for run in &page.runs {
            let old_count = ranges.len();
            push(&mut ranges, pieces(run, piece_bytes));
            if ranges.len() > max.max(old_count) {
                ranges.pop();
                return Ok((ranges, Some(run.first)));
            }
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok((ranges, None)),
        }
    }
}

/// Returns the ranges missing from `received`, out of `count` pieces.
pub(crate) fn missing(received: &[Range], count: u64) -> Vec<Range> {
    let (mut next, mut missing) = (0, Vec::new());
    for (first, last) in received {
        if *first > next {
            missing.push((next, first - 1));
        }
        next = last + 1;
    }
    if next < count {
        missing.push((next, count - 1));
    }
    missing
}

/// Formats ranges for an error message, as in `0, 2 to 7`.
fn format_ranges(ranges: &[Range]) -> String {
    let name =
        |(first, last): &Range| if first == last { first.to_string() } else { format!("{first} to {last}") };
    let names: Vec<String> = ranges.iter().take(LISTED_RANGES_MAX).map(name).collect();
    names.join(", ") + if ranges.len() > LISTED_RANGES_MAX { " and others" } else { "" }
}

/// Builds the error that explains what an upload is missing.
///
/// # Errors
/// Fails if the received ranges cannot be fetched.
pub(crate) async fn incomplete_error(
    app: &App,
    handle: &UploadHandle,
    upload: &Upload,
) -> Result<Failure, Failure> {
    let bytes = upload.progress.bytes;
    let Some(piece_bytes) = upload.piece_bytes.map(u64::from) else {
        let size_suffix = upload.size.map(|size| format!(" of {size}")).unwrap_or_default();
        return Ok(Failure::new(
            ErrorCode::UploadIncomplete,
            format!("only {bytes} bytes{size_suffix} have been received"),
        ));
    };
    let (received, next) = received(app, handle, upload, 0, usize::MAX).await?;
    let last = received.last().map_or(0, |(_, last)| last + 1);
    let count = upload.size.map_or(last, |size| size.div_ceil(piece_bytes));
    let text = match missing(&received, count).as_slice() {
        [] if next.is_none() => "a chunk other than the last is shorter than the chunk size".to_owned(),
        ranges => format!("missing chunks (of {count}): {}", format_ranges(ranges)),
    };
    Ok(Failure::new(ErrorCode::UploadIncomplete, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn received_and_missing_ranges_are_computed() {
        let run = |offset, bytes| Run { first: 0, chunks: 1, offset, bytes };
        for (run, expected) in
            [(run(0, 10), (0, 0)), (run(0, 11), (0, 1)), (run(20, 5), (2, 2)), (run(20, 35), (2, 5))]
        {
            assert_eq!(pieces(&run, 10), expected, "{run:?}");
        }
        let mut ranges = Vec::new();
        for range in [(0, 1), (2, 2), (4, 5), (5, 7), (9, 9)] {
            push(&mut ranges, range);
        }
        assert_eq!(ranges, [(0, 2), (4, 7), (9, 9)]);
        assert_eq!(missing(&ranges, 12), [(3, 3), (8, 8), (10, 11)]);
        assert_eq!(missing(&ranges, 10), [(3, 3), (8, 8)]);
        assert_eq!(missing(&[], 3), [(0, 2)]);
        assert_eq!(missing(&[], 0), []);
        assert_eq!(format_ranges(&[(3, 3), (8, 9)]), "3, 8 to 9");
        let many: Vec<Range> = (0..17).map(|n| (2 * n, 2 * n)).collect();
        assert!(format_ranges(&many).ends_with("28, 30 and others"));
    }
}
