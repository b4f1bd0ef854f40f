//! The attributes that are stored with a file: mode, modification time and content type.
//!
//! Mode and time are the user metadata `mode` and `mtime`, which rclone and s3fs use over S3 too. Their
//! formats differ. Both are read, and the one that is written means the same to both.

use std::collections::BTreeMap;
use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::SystemTime;

use hay_http_client::Stat;
use hay_http_client::api::Entry;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;

/// The longest target that Linux accepts.
pub const SYMLINK_BYTES_MAX: u64 = 4095;

const MODE_KEY: &str = "mode";
pub const MTIME_KEY: &str = "mtime";
/// Read, write and execute. The set-user-ID, set-group-ID and sticky bits are never stored or restored,
/// because anyone who may write a stored file can choose its metadata.
pub const PERMISSION_BITS: u32 = 0o777;
const FILE_TYPE_BITS: u32 = !0o7777;
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The type bits of a stored mode. A symlink is a file that holds its target, as in s3fs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Regular = 0o100_000,
    Directory = 0o040_000,
    Symlink = 0o120_000,
}

/// A file's mode and modification time. `None` means unknown, and is neither stored nor applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileAttributes {
    /// At most `0o777`.
    pub mode: Option<u32>,
    pub modified: Option<SystemTime>,
}

impl FileAttributes {
    pub fn of_local(metadata: &Metadata) -> Self {
        Self { mode: Some(metadata.mode() & PERMISSION_BITS), modified: metadata.modified().ok() }
    }

    /// Reads user metadata. Malformed values are ignored, since other programs may use the same names.
    pub fn from_metadata(metadata: &BTreeMap<String, String>) -> Self {
        Self::from_metadata_of(FileKind::Regular, metadata)
    }

    /// Ignores the mode of another kind.
    pub fn from_metadata_of(kind: FileKind, metadata: &BTreeMap<String, String>) -> Self {
        let mode = metadata.get(MODE_KEY).and_then(|mode| parse_mode(kind, mode));
        let modified = metadata.get(MTIME_KEY).and_then(|time| parse_time(time));
        Self { mode: mode.map(|mode| mode & PERMISSION_BITS), modified: modified.and_then(system_time) }
    }

    /// The attributes of a listed file. Without a stored `mtime`, the time is that of the upload.
    pub fn of_entry(entry: &Entry) -> Self {
        let stored = entry.metadata.as_ref().map(Self::from_metadata).unwrap_or_default();
        stored.or_modified(entry.modified.to_string().parse().ok())
    }

    /// Like [`Self::of_entry`], except that the time of the upload has whole seconds.
    pub fn of_stat(stat: &Stat) -> Self {
        let uploaded =
            stat.modified.as_ref().and_then(|date| DateTimeParser::new().parse_timestamp(date).ok());
        Self::from_metadata(&stat.metadata).or_modified(uploaded)
    }

    fn or_modified(self, time: Option<Timestamp>) -> Self {
        Self { modified: self.modified.or(time.and_then(system_time)), ..self }
    }

    pub fn to_metadata(self) -> BTreeMap<String, String> {
        self.to_metadata_of(FileKind::Regular)
    }

    pub fn to_metadata_of(self, kind: FileKind) -> BTreeMap<String, String> {
        // rclone always reads octal, and s3fs does after a leading zero.
        let mode = self.mode.map(|mode| (MODE_KEY.to_owned(), format!("0{:o}", kind as u32 | mode)));
        let time = self.modified.and_then(|time| Timestamp::try_from(time).ok());
        mode.into_iter().chain(time.map(|time| (MTIME_KEY.to_owned(), format_time(time)))).collect()
    }

    /// Sets the attributes that differ, so that an equal file need not belong to the user. Blocks.
    pub fn apply(self, file: &File) -> io::Result<()> {
        let current = file.metadata()?;
        if let Some(time) = self.modified.filter(|time| current.modified().ok() != Some(*time)) {
            file.set_modified(time)?;
        }
        match self.mode.filter(|mode| *mode != current.mode() & 0o7777) {
            Some(mode) => file.set_permissions(Permissions::from_mode(mode & PERMISSION_BITS)),
            None => Ok(()),
        }
    }
}

/// Whether a stored file with this size and user metadata is a symlink.
pub fn is_symlink(size: u64, metadata: &BTreeMap<String, String>) -> bool {
    (1..=SYMLINK_BYTES_MAX).contains(&size)
        && FileAttributes::from_metadata_of(FileKind::Symlink, metadata).mode.is_some()
}

/// Whether a symlink could lead out of a tree. `depth` counts the directories between the root and the link.
pub fn symlink_escapes(target: &[u8], depth: usize) -> bool {
    let names = target.split(|byte| *byte == b'/');
    let climbs = names.clone().take_while(|name| matches!(*name, b"..")).count();
    // After a name, which may be a symlink too, `..` could lead anywhere.
    let climbs_later = names.skip(climbs).any(|name| matches!(name, b".."));
    climbs > depth || climbs_later || target.starts_with(b"/") || target.contains(&0)
}

/// Parses a mode: octal as from rclone (`100644`), or decimal as from s3fs (`33188`).
fn parse_mode(kind: FileKind, text: &str) -> Option<u32> {
    let octal = u32::from_str_radix(text, 8).ok();
    let decimal = text.parse().ok().filter(|_| !text.starts_with('0'));
    // The type bits fit only one reading. Without them, a wrong one is recognised by giving others a right
    // that the owner lacks.
    octal.into_iter().chain(decimal).find(|mode| match mode & FILE_TYPE_BITS {
        0 if kind != FileKind::Symlink => {
            text.starts_with('0')
                || (*mode <= PERMISSION_BITS && (mode | (mode >> 3)) & !(mode >> 6) & 0o7 == 0)
        }
        file_type => file_type == kind as u32,
    })
}

/// Formats a time as decimal seconds since 1970. A fraction has nine digits, because s3fs reads it as a
/// number of nanoseconds.
fn format_time(time: Timestamp) -> String {
    let sign = if time.as_nanosecond() < 0 { "-" } else { "" };
    let nanos = time.as_nanosecond().unsigned_abs();
    let text = format!("{sign}{}.{:09}", nanos / NANOS_PER_SECOND, nanos % NANOS_PER_SECOND);
    text.trim_end_matches(".000000000").to_owned()
}

/// Parses RFC 3339, or decimal seconds since 1970. A float would lose the nanoseconds.
fn parse_time(text: &str) -> Option<Timestamp> {
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanos: i32 = format!("{fraction:0<9.9}").parse().ok()?;
    Timestamp::new(seconds.parse().ok()?, if seconds.starts_with('-') { -nanos } else { nanos }).ok()
}

/// Returns the content type for the extension of a file's name or path, in any letter case.
pub fn guess_content_type(name: &str) -> Option<&'static str> {
    mime_guess::from_path(name).first_raw()
}

fn system_time(time: Timestamp) -> Option<SystemTime> {
    time.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mode: &str, mtime: &str) -> FileAttributes {
        FileAttributes::from_metadata(&[("mode".into(), mode.into()), ("mtime".into(), mtime.into())].into())
    }

    #[test]
    fn metadata_round_trips() {
        for mtime in ["0", "1577836800", "1577836800.500000000", "1577836800.000000001", "-0.250000000"] {
            let metadata = read("100755", mtime).to_metadata();
            assert_eq!((metadata["mode"].as_str(), metadata["mtime"].as_str()), ("0100755", mtime));
        }
    }

    #[test]
    fn both_time_formats_are_read() {
        let expected = read("644", "1577836800.123456789");
        assert!(expected.modified.is_some());
        assert_eq!(read("0100644", "2020-01-01T01:00:00.123456789+01:00"), expected);
        assert_eq!(read("644", "1577836800.1234567891234"), expected);
    }

    #[test]
    fn modes_are_read_in_the_base_of_their_writer() {
        for mode in 0..=0o777 {
            let full = FileKind::Regular as u32 | mode;
            for text in [format!("{full}"), format!("{full:o}"), format!("0{full:o}"), format!("0{mode:o}")] {
                assert_eq!(read(&text, "").mode, Some(mode), "{text}");
            }
        }
        // The last two are a symlink and a directory of s3fs.
        let modes = ["600", "384", "420", "436", "41471", "16877"].map(|text| read(text, "").mode);
        assert_eq!(modes, [Some(0o600), Some(0o600), Some(0o644), Some(0o664), None, None]);
    }

    #[test]
    fn only_type_bits_make_a_symlink() {
        let modes = ["0120777", "41471", "0777", "0100777"].map(|text| parse_mode(FileKind::Symlink, text));
        assert_eq!(modes, [Some(0o120_777), Some(0o120_777), None, None]);
    }

    #[test]
    fn symlink_may_climb_only_at_its_start_and_up_to_the_root() {
        for target in ["a", "./a/", "..", "../a/b", "..a"] {
            assert!(!symlink_escapes(target.as_bytes(), 1), "{target}");
        }
        for target in ["/a", "../..", "a/../b", "./..", "..//..", "a\0"] {
            assert!(symlink_escapes(target.as_bytes(), 1), "{target}");
        }
    }

    #[test]
    fn special_bits_and_malformed_values_are_ignored() {
        assert_eq!(read("107755", "").mode, Some(0o755));
        for text in ["", "rw-", "9.-1", "9.é", "99999999999999999", "9e9"] {
            assert_eq!(read(text, text), FileAttributes::default(), "{text}");
        }
    }

    #[test]
    fn content_type_follows_last_extension() {
        let guessed = ["a/b.JPG", "b.txt.Pdf", "a.html/b", ".png", "b.unheard-of"].map(guess_content_type);
        assert_eq!(guessed, [Some("image/jpeg"), Some("application/pdf"), None, None, None]);
    }
}
