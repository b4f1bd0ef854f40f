//! Converts between S3 keys and the paths under which they are stored.
//!
//! A key can have segments that are empty, `.` or `..`. They are stored under the names in [`NAMES`], which
//! sort where the key's segments would. Escaping thus keeps the byte order of all strings, and a listing
//! remains one scan. Each segment is converted alone, so renaming a directory does not affect the keys below.
//!
//! Such a name is a *stem* of dots and hyphens followed by [`ODD`]. In a key that itself has such a high
//! character after a stem, [`LITERAL`] is inserted before it. Other names of that form belong to no key.
//!
//! Long and deep keys are stored as they are, because no shorter name could keep their order among existing files.

use std::borrow::Cow;
use std::ops::Range;

use crate::schema::keys::{Key, under};

/// The last two characters for private use. Some file systems refuse the two code points above them.
const LITERAL: char = '\u{10FFFC}';
const ODD: char = '\u{10FFFD}';
/// The first byte of both in UTF-8.
const LEAD_BYTE: u8 = 0xf4;

/// The segments that no path can have, each with its slash if it has one, and their stored names.
const NAMES: [(&str, &str); 5] = [
    ("/", ".\u{10FFFD}/"),
    ("./", "..\u{10FFFD}/"),
    ("../", "...\u{10FFFD}/"),
    (".", "-\u{10FFFD}"),
    ("..", ".-\u{10FFFD}"),
];

/// Returns the relative path under which a key is stored.
pub fn escape(key: &str) -> Cow<'_, str> {
    map_segments(key, |segment| match NAMES.iter().find(|(odd, _)| *odd == segment) {
        Some((_, name)) => Some((*name).to_owned()),
        None => split_stem(segment).map(|(stem, rest)| format!("{stem}{LITERAL}{rest}")),
    })
}

/// Returns the key of a relative path. A name that belongs to no key is kept as it is.
pub fn unescape(path: &str) -> Cow<'_, str> {
    if may_be_escaped(path) { map_segments(path, unescape_segment) } else { Cow::Borrowed(path) }
}

/// The rows of all keys that start with `prefix`, if a row's key starts with `base` and an escaped key.
pub fn rows_under(base: &[u8], prefix: &str) -> Range<Key> {
    let row = |key: &str| [base, escape(key).as_bytes()].concat();
    let successor = prefix
        .char_indices()
        .rev()
        .find_map(|(at, last)| Some(format!("{}{}", prefix.get(..at)?, (last..=char::MAX).nth(1)?)));
    row(prefix)..successor.map_or_else(|| under(base.to_vec()).end, |key| row(&key))
}

/// If `path` belongs to no key, returns a greater path such that none between them does.
pub fn next_with_key(path: &str) -> Option<Vec<u8>> {
    if !may_be_escaped(path) {
        return None;
    }
    let mut head = String::new();
    for segment in path.split_inclusive('/') {
        if let Some((stem, _)) = split_stem(segment).filter(|_| unescape_segment(segment).is_none()) {
            head.push_str(stem);
            let starts =
                [format!("{head}{LITERAL}{LITERAL}"), format!("{head}{ODD}"), format!("{head}{ODD}/")];
            let next = starts.into_iter().find(|start| start.as_str() > path);
            return Some(next.map_or_else(|| under(head.into_bytes()).end, String::into_bytes));
        }
        head.push_str(segment);
    }
    None
}

fn may_be_escaped(path: &str) -> bool {
    path.as_bytes().contains(&LEAD_BYTE)
}

fn unescape_segment(segment: &str) -> Option<String> {
    if let Some((odd, _)) = NAMES.iter().find(|(_, name)| *name == segment) {
        return Some((*odd).to_owned());
    }
    let (stem, rest) = split_stem(segment)?;
    rest.strip_prefix(LITERAL).filter(|rest| starts_high(rest)).map(|rest| [stem, rest].concat())
}

/// Splits a segment after its stem, if [`LITERAL`] or a higher character follows it.
fn split_stem(segment: &str) -> Option<(&str, &str)> {
    let (stem, rest) = segment.split_at_checked(segment.find(|c| c != '.' && c != '-')?)?;
    let has_stem = |name: &str| name.strip_prefix(stem).is_some_and(|rest| rest.starts_with(ODD));
    (starts_high(rest) && NAMES.iter().any(|(_, name)| has_stem(name))).then_some((stem, rest))
}

fn starts_high(text: &str) -> bool {
    text.starts_with(|c: char| c >= LITERAL)
}

/// Replaces the segments for which `convert` returns something.
fn map_segments(text: &str, convert: impl Fn(&str) -> Option<String>) -> Cow<'_, str> {
    let segments = text.split_inclusive('/');
    if segments.clone().all(|segment| convert(segment).is_none()) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(segments.map(|segment| convert(segment).map_or(Cow::Borrowed(segment), Cow::Owned)).collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::schema::path::EntryPath;

    const TEXT: &str = "([./\\-]{1,3}|[,0a\u{10FFFB}-\u{10FFFF}]){0,5}";

    #[test]
    fn stored_names_do_not_change() {
        assert_eq!(escape("/a/./../.."), ".\u{10FFFD}/a/..\u{10FFFD}/...\u{10FFFD}/.-\u{10FFFD}");
        assert_eq!(escape("-\u{10FFFD}/."), "-\u{10FFFC}\u{10FFFD}/-\u{10FFFD}");
        for key in ["a/.b/.../-", "a\u{10FFFD}", "\u{10FFFD}", "%2E/"] {
            assert_eq!(escape(key), key);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn escaping_gives_valid_paths_in_the_same_order(key in TEXT, other in TEXT) {
            let path = escape(&key);
            prop_assert!(EntryPath::parse(&path).is_ok());
            prop_assert_eq!(&unescape(&path), &key);
            prop_assert_eq!(next_with_key(&path), None);
            prop_assert_eq!(path.cmp(&escape(&other)), key.cmp(&other));
            let row = [b"b/", path.as_bytes()].concat();
            prop_assert_eq!(rows_under(b"b/", &other).contains(&row), key.starts_with(&other));
            if let Some(next) = next_with_key(&other) {
                prop_assert!(other.as_bytes() < next.as_slice());
                prop_assert!(!(other.as_bytes()..next.as_slice()).contains(&path.as_bytes()));
            }
        }
    }
}
