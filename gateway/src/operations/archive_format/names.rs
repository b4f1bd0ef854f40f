//! Makes entry names safe to extract on any system.
//!
//! A stored path has no `..` segment and no leading slash, but Windows and lax readers give other names the
//! same effect. Those segments are percent-encoded. All others stay as they are, even if Windows cannot
//! create them.
//!
//! Names are encoded for every client, because the gateway cannot know where they will be extracted, and omitting them
//! would spoil a backup.

use std::borrow::Cow;

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// Returns the name under which `path` is archived. Different paths get different names.
pub(crate) fn entry_name(path: &str) -> Cow<'_, str> {
    if !path.split('/').any(needs_encoding) {
        return Cow::Borrowed(path);
    }
    let make_safe =
        |segment: &str| if needs_encoding(segment) { encode(segment) } else { segment.to_owned() };
    Cow::Owned(path.split('/').map(make_safe).collect::<Vec<_>>().join("/"))
}

/// A segment that looks like the encoding of another is encoded too, so that the two cannot collide.
fn needs_encoding(segment: &str) -> bool {
    let decoded = percent_decode_str(segment).decode_utf8_lossy();
    is_unsafe(segment) || (decoded != segment && needs_encoding(&decoded))
}

fn is_unsafe(segment: &str) -> bool {
    // On Windows, a colon ends the file's name and starts that of a stream.
    let file = segment.split(':').next().unwrap_or(segment);
    let is_drive = matches!(segment.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    // Windows drops trailing dots and spaces.
    let is_dots = !segment.is_empty() && file.chars().all(|c| c == '.' || c == ' ');
    // Some readers drop control characters, or take a line break as the end of a pax record.
    is_drive || is_dots || is_device(file) || segment.chars().any(|c| c == '\\' || c.is_ascii_control())
}

/// Whether Windows opens a device for this name. It does so in every directory and with any extension.
fn is_device(file: &str) -> bool {
    let stem = file.split('.').next().unwrap_or(file).trim_end_matches(' ').to_ascii_uppercase();
    match stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT")) {
        Some(port) => matches!(port.as_bytes(), [b'0'..=b'9']) || ["¹", "²", "³"].contains(&port),
        None => ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem.as_str()),
    }
}

fn encode(segment: &str) -> String {
    let mut encoded = String::with_capacity(segment.len());
    for c in segment.chars() {
        match c.is_ascii_control() || matches!(c, '%' | '\\' | ':') {
            true => encoded.push_str(percent_encode_byte(c as u8)),
            false => encoded.push(c),
        }
    }
    // Dots and device names contain none of those characters, and start with an ASCII one.
    if let Some(first) = encoded.bytes().next().filter(|_| is_unsafe(&encoded)) {
        encoded.replace_range(..1, percent_encode_byte(first));
    }
    encoded
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_unsafe_names_are_encoded() {
        for (path, expected) in [
            (r"..\..\x", "..%5C..%5Cx"),
            (r"a/\\host\größe/", "a/%5C%5Chost%5Cgröße/"),
            ("C:/Windows/x", "C%3A/Windows/x"),
            ("a/c:x", "a/c%3Ax"),
            (".. /.../x", "%2E. /%2E../x"),
            ("..::$INDEX_ALLOCATION/x", "..%3A%3A$INDEX_ALLOCATION/x"),
            (".\u{1}./x", ".%01./x"),
            ("a\n12 path=/x", "a%0A12 path=/x"),
            ("a/nul", "a/%6Eul"),
            ("COM1 .tar.gz", "%43OM1 .tar.gz"),
            ("lpt²", "%6Cpt²"),
            ("a%5Cb", "a%255Cb"),
            ("a%255Cb", "a%25255Cb"),
        ] {
            assert_eq!(entry_name(path), expected);
        }
        for path in ["größe/数/", "12:30.log", "100%", "a%20b", "..a/.b/c.", "com10", "console", "what?"] {
            assert_eq!(entry_name(path), path);
        }
    }

    proptest! {
        #[test]
        fn entry_names_are_safe_and_distinct(segment in r"(\.|\\| |:|%|25|5C|2E|c|nul|\n|ä){1,6}") {
            let name = entry_name(&segment);
            prop_assert!(!is_unsafe(&name));
            if name != segment {
                prop_assert_eq!(percent_decode_str(&name).decode_utf8_lossy(), segment.as_str());
                prop_assert_ne!(entry_name(&name), name.as_ref());
            }
        }
    }
}
