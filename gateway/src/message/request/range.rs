//! Parses the `Range` header and selects the bytes to send (RFC 9110, section 14).

use std::num::NonZero;
use std::ops::Range;

use http::HeaderMap;
use http::header::RANGE;
use http_range_header::{SyntacticallyCorrectRange, parse_range_header_with_max_ranges};

use crate::limits::{RANGE_MERGE_GAP_BYTES, RANGES_MAX};

/// One requested range, before the file size is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    /// From the first offset to the second (inclusive), or to the end of the file.
    From(u64, Option<u64>),
    /// The last N bytes.
    Suffix(u64),
}

/// The ranges of a `Range` header, in request order. Empty means the whole file: the header is absent,
/// malformed or has too many ranges.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RangeRequest(Vec<Span>);

/// The bytes to send from a file of known size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selection {
    /// The whole file, with 200.
    Whole,
    /// One non-empty range, with 206.
    Part(Range<u64>),
    /// Several non-empty ranges, with 206 and `multipart/byteranges`.
    Parts(Vec<Range<u64>>),
    /// No requested range is within the file: 416.
    Unsatisfiable,
}

impl RangeRequest {
    /// Parses the header. A malformed one is ignored as in RFC 9110, and so is a repeated one.
    pub(crate) fn parse(headers: &HeaderMap) -> Self {
        let mut lines = headers.get_all(RANGE).iter();
        match (lines.next(), lines.next()) {
            (Some(line), None) => Self(line.to_str().ok().and_then(parse_text).unwrap_or_default()),
            _ => Self::default(),
        }
    }

    /// Whether the whole file is requested.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_several(&self) -> bool {
        self.0.len() > 1
    }

    /// The first requested range.
    pub(crate) fn first(&self) -> Option<Span> {
        self.0.first().copied()
    }

    /// Applies the ranges to a file of `size` bytes. Overlapping or nearby ranges are merged, so no byte is
    /// sent twice.
    pub(crate) fn select(&self, size: u64) -> Selection {
        // `Content-Range` cannot describe a range of an empty file.
        let is_empty_suffix = size == 0 && self.0.iter().any(|span| matches!(span, Span::Suffix(1..)));
        if self.is_whole() || is_empty_suffix {
            return Selection::Whole;
        }
        let mut parts = merged(self.0.iter().filter_map(|span| span.within(size)));
        match (parts.pop(), parts.is_empty()) {
            (None, _) => Selection::Unsatisfiable,
            (Some(only), true) => Selection::Part(only),
            (Some(last), false) => {
                parts.push(last);
                Selection::Parts(parts)
            }
        }
    }
}

impl Span {
    /// Clamps the range to a file of `size` bytes. Returns `None` if nothing remains.
    fn within(self, size: u64) -> Option<Range<u64>> {
        let part = match self {
            Self::From(first, last) => first..last.map_or(size, |last| last.saturating_add(1).min(size)),
            Self::Suffix(count) => size.saturating_sub(count)..size,
        };
        (!part.is_empty()).then_some(part)
    }
}

/// Merges ranges that overlap, or whose gap is cheaper to send than another part. A merged range takes the
/// position of its earliest member, since the request order may matter to the client.
fn merged(parts: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut sorted: Vec<(usize, Range<u64>)> = parts.enumerate().collect();
    sorted.sort_by_key(|(_, part)| part.start);
    let mut merged: Vec<(usize, Range<u64>)> = Vec::new();
    for (index, part) in sorted {
        match merged.last_mut() {
            Some((first_index, previous))
                if part.start <= previous.end.saturating_add(RANGE_MERGE_GAP_BYTES) =>
            {
                *first_index = index.min(*first_index);
                previous.end = part.end.max(previous.end);
            }
            _ => merged.push((index, part)),
        }
    }
    merged.sort_by_key(|(index, _)| *index);
    merged.into_iter().map(|(_, part)| part).collect()
}

/// Formats a non-empty range of a file of `size` bytes for `Content-Range`.
pub(crate) fn content_range(part: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", part.start, part.end.saturating_sub(1))
}

fn parse_text(text: &str) -> Option<Vec<Span>> {
    let parsed = parse_range_header_with_max_ranges(text.trim(), NonZero::new(RANGES_MAX)?).ok()?;
    let span = |range| match range {
        SyntacticallyCorrectRange::Indexed(first, last) => Span::From(first, Some(last)),
        SyntacticallyCorrectRange::FromStart(first) => Span::From(first, None),
        SyntacticallyCorrectRange::FromLast(count) => Span::Suffix(count),
    };
    Some(parsed.into_ranges().into_iter().map(span).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use Span::{From, Suffix};
    use http::HeaderValue;
    use proptest::prelude::*;

    fn parse_spans(lines: &[&[u8]]) -> Vec<Span> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(RANGE, HeaderValue::from_bytes(line).unwrap());
        }
        RangeRequest::parse(&headers).0
    }

    #[test]
    fn repeated_header_is_ignored() {
        assert_eq!(parse_spans(&[b"bytes=0-1"]), [From(0, Some(1))]);
        assert_eq!(parse_spans(&[b"bytes=0-1", b"bytes=4-5"]), []);
        assert_eq!(parse_spans(&[b"bytes=0-1", b"bytes=0-1"]), []);
    }

    #[test]
    fn header_is_parsed_as_in_the_rfc() {
        assert_eq!(parse_spans(&[]), []);
        for (text, expected) in [
            ("bytes=0-0", vec![From(0, Some(0))]),
            ("bytes=0-499", vec![From(0, Some(499))]),
            ("bytes=500-", vec![From(500, None)]),
            ("bytes=-500", vec![Suffix(500)]),
            ("bytes=-0", vec![Suffix(0)]),
            ("BYTES=1-2", vec![From(1, Some(2))]),
            ("bytes= 1-2 ", vec![From(1, Some(2))]),
            ("bytes=007-08", vec![From(7, Some(8))]),
            ("bytes=0-99999999999999999999999", vec![From(0, Some(u64::MAX))]),
            ("bytes=99999999999999999999999-", vec![From(u64::MAX, None)]),
            ("bytes=0-1,4-5", vec![From(0, Some(1)), From(4, Some(5))]),
            ("bytes=-3 ,\t7-, 0-0", vec![Suffix(3), From(7, None), From(0, Some(0))]),
            ("bytes=0-1,", vec![From(0, Some(1))]),
            ("bytes=,,0-1, ,", vec![From(0, Some(1))]),
        ] {
            assert_eq!(parse_spans(&[text.as_bytes()]), expected, "{text:?}");
        }
        for text in [
            "bytes=",
            "bytes=,",
            "bytes=-",
            "bytes=5",
            "bytes=5-4",
            "bytes=a-b",
            "bytes=1-+2",
            "bytes=1-2-3",
            "bytes=0x1-2",
            "items=0-5",
            "0-5",
            "bytes=0-1,5-4",
            "bytes=0-1;4-5",
            "bytes=0-1 4-5",
        ] {
            assert_eq!(parse_spans(&[text.as_bytes()]), [], "{text:?}");
        }
        assert_eq!(parse_spans(&[b"bytes=0-\xff"]), []);
    }

    #[test]
    fn too_many_ranges_are_ignored() {
        let header = |count: usize| format!("bytes={}", vec!["0-0"; count].join(","));
        assert_eq!(parse_spans(&[header(RANGES_MAX).as_bytes()]).len(), RANGES_MAX);
        assert_eq!(parse_spans(&[header(RANGES_MAX + 1).as_bytes()]), []);
    }

    #[test]
    fn selections_stay_inside_the_file() {
        use Selection::{Part, Unsatisfiable, Whole};
        assert_eq!(RangeRequest::default().select(0), Whole);
        for (request, size, expected) in [
            (From(0, None), 10, Part(0..10)),
            (From(9, None), 10, Part(9..10)),
            (From(10, None), 10, Unsatisfiable),
            (From(0, Some(0)), 10, Part(0..1)),
            (From(2, Some(100)), 10, Part(2..10)),
            (From(2, Some(u64::MAX)), 10, Part(2..10)),
            (From(u64::MAX, None), u64::MAX - 1, Unsatisfiable),
            (From(0, None), 0, Unsatisfiable),
            (Suffix(3), 10, Part(7..10)),
            (Suffix(30), 10, Part(0..10)),
            (Suffix(0), 10, Unsatisfiable),
            (Suffix(3), 0, Whole),
        ] {
            assert_eq!(RangeRequest(vec![request]).select(size), expected, "{request:?} of {size}");
        }
    }

    #[test]
    fn parts_keep_request_order() {
        let request =
            RangeRequest(vec![Suffix(10), From(2_000, Some(2_009)), From(0, Some(4)), From(3, Some(9))]);
        assert_eq!(request.select(10_000), Selection::Parts(vec![9_990..10_000, 2_000..2_010, 0..10]));
        let close = RangeRequest(vec![From(0, Some(9)), From(10 + RANGE_MERGE_GAP_BYTES, None)]);
        assert_eq!(close.select(10_000), Selection::Part(0..10_000));
        let beyond = RangeRequest(vec![From(20_000, None), From(5, Some(5))]);
        assert_eq!(beyond.select(10_000), Selection::Part(5..6));
    }

    fn span() -> impl Strategy<Value = Span> {
        let number = || prop_oneof![0..3_000_u64, Just(u64::MAX)];
        prop_oneof![
            (number(), 0..400_u64).prop_map(|(first, more)| From(first, Some(first.saturating_add(more)))),
            number().prop_map(|first| From(first, None)),
            number().prop_map(Suffix),
        ]
    }

    /// Whether a byte is in a range, by the RFC's definition.
    fn is_in(byte: u64, span: Span, size: u64) -> bool {
        match span {
            From(first, last) => first <= byte && last.is_none_or(|last| byte <= last),
            Suffix(count) => size - byte <= count,
        }
    }

    proptest! {
        #[test]
        fn every_requested_byte_is_sent_once(spans in prop::collection::vec(span(), 1..8), size in 1..2_500_u64) {
            let parts = match RangeRequest(spans.clone()).select(size) {
                Selection::Whole => panic!("a range was requested"),
                Selection::Part(part) => vec![part],
                Selection::Parts(parts) => { assert!(parts.len() > 1); parts }
                Selection::Unsatisfiable => Vec::new(),
            };
            let requested = |byte: u64| spans.iter().any(|span| is_in(byte, *span, size));
            let mut gap_bytes = 0;
            for byte in 0..size {
                let times = parts.iter().filter(|part| part.contains(&byte)).count();
                // Unrequested bytes are sent only in gaps that are cheaper than another part.
                gap_bytes = if requested(byte) || times == 0 { 0 } else { gap_bytes + 1 };
                prop_assert!(times == usize::from(requested(byte) || gap_bytes > 0), "byte {byte}: {times} times");
                prop_assert!(gap_bytes <= RANGE_MERGE_GAP_BYTES, "byte {byte}");
            }
            for part in &parts {
                prop_assert!(part.end <= size && requested(part.start) && requested(part.end - 1), "{part:?}");
                let close = |other: &Range<u64>| other != part && other.start >= part.start && other.start <= part.end + RANGE_MERGE_GAP_BYTES;
                prop_assert!(!parts.iter().any(close), "{part:?} of {parts:?}");
            }
        }
    }
}
