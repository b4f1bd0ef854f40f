//! Reads the small text files that users edit, such as settings, credentials and keys, however an editor saved
//! them: as UTF-8 or as UTF-16 with a byte order mark, and with LF, CRLF or CR line endings.
//!
//! Errors name the line but never quote it, because it may hold a secret. The caller adds the file's name.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Opens a file and [reads](read) it.
pub fn read_path(path: &Path, bytes_max: u64) -> io::Result<String> {
    read(File::open(path)?, bytes_max)
}

/// Reads and [decodes](decode) text.
///
/// # Errors
/// Also fails if the source has more than `bytes_max` bytes.
pub fn read(source: impl Read, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(source, bytes_max)?)
}

/// Reads a source of at most `bytes_max` bytes.
pub fn read_bytes(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it is longer than {bytes_max} bytes"),
        ));
    }
    Ok(bytes)
}

/// Returns the contents of a regular file, for comparison with earlier ones. Returns `None` for a file that is
/// unreadable or longer than `bytes_max`, and for a pipe, which can be read only once.
pub fn regular_file_contents(path: &Path, bytes_max: u64) -> Option<Vec<u8>> {
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    read_bytes(file, bytes_max).ok()
}

/// Returns the text with LF line endings, and without byte order marks or spaces at the end of a line.
///
/// # Errors
/// Fails for a NUL, and for an invalid character outside a line that starts with `#`. Such comments may be in a
/// legacy encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, is_valid) = to_unicode(bytes);
    let is_invalid = |line: &str| {
        let is_garbled = !is_valid && line.contains(char::REPLACEMENT_CHARACTER);
        // The YAML parser would take a NUL for the end of the file, and ignore the settings after it.
        line.contains('\0') || (is_garbled && !line.trim_start().starts_with('#'))
    };
    match text.lines().position(is_invalid) {
        Some(index) => Err(not_text(index + 1)),
        None => Ok(trim_lines(&text)),
    }
}

/// Like [`decode`], but replaces invalid characters. For formats such as PEM, which ignore surrounding text.
pub fn decode_lossy(bytes: &[u8]) -> String {
    trim_lines(&to_unicode(bytes).0)
}

/// Returns the first line with its spaces, which may be part of a password.
pub fn first_line(bytes: &[u8]) -> io::Result<String> {
    let (text, is_valid) = to_unicode(bytes);
    let line = text.lines().next().unwrap_or_default();
    if !is_valid && line.contains(char::REPLACEMENT_CHARACTER) {
        Err(not_text(1))
    } else {
        Ok(line.to_owned())
    }
}

/// Encodes `text` for appending to a file that contains `existing`.
pub fn encode_like(existing: &[u8], text: &str) -> Vec<u8> {
    match existing {
        [0xff, 0xfe, ..] => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xfe, 0xff, ..] => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => text.as_bytes().to_vec(),
    }
}

/// The number of the line that contains the byte at `offset`, counted from 1.
pub fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn not_text(line: usize) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("line {line} is not UTF-8 text; save the file as UTF-8"),
    )
}

/// Returns the text with LF line endings, and whether all of its characters were valid.
fn to_unicode(bytes: &[u8]) -> (String, bool) {
    // A byte order mark overrides the encoding.
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    (text.replace("\r\n", "\n").replace('\r', "\n"), !has_errors)
}

/// Concatenated files can have several byte order marks.
fn trim_lines(text: &str) -> String {
    let text = text.replace(BYTE_ORDER_MARK, "");
    text.split('\n').map(|line| line.trim_end_matches([' ', '\t'])).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_endings_give_the_same_text() {
        for ending in ["\n", "\r\n", "\r", " \t\r\n"] {
            let text = format!("\u{feff}a = \"é𝄞\"{ending}{ending}  b");
            for start in [&b""[..], b"\xff\xfe", b"\xfe\xff"] {
                let bytes = encode_like(start, &text);
                assert_eq!(decode(&bytes).unwrap(), "a = \"é𝄞\"\n\n  b", "{bytes:?}");
            }
        }
    }

    #[test]
    fn errors_name_the_line_without_quoting_it() {
        for bytes in [&b"a\r\nsecret\xe9"[..], b"a\r# secret\0", b"\xff\xfea\0\n\0s"] {
            let error = decode(bytes).unwrap_err().to_string();
            assert_eq!(error, "line 2 is not UTF-8 text; save the file as UTF-8");
        }
        assert_eq!(read(&b"abc"[..], 3).unwrap(), "abc");
        assert_eq!(read(&b"abcd"[..], 3).unwrap_err().to_string(), "it is longer than 3 bytes");
    }

    #[test]
    fn comments_may_be_in_a_legacy_encoding() {
        assert_eq!(decode(b"# caf\xe9\na").unwrap(), "# caf\u{fffd}\na");
    }

    #[test]
    fn passwords_keep_their_spaces() {
        assert_eq!(first_line(b"\xef\xbb\xbf a \r\nb").unwrap(), " a ");
        assert!(first_line(b"#\xe9").is_err());
    }
}
