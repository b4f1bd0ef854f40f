//! Tells corruption from the other failures of an engine. Only corruption is cured by a rebuild.

use std::io;
use std::path::{Path, PathBuf};

use hay_kv::{KvError, is_device_error, mentions_device_error};
use hay_namespace::rows::RowsError;
use rocksdb::ErrorKind;

use super::types::EngineError;

/// A file is corrupt, missing or unreadable.
#[derive(Debug, thiserror::Error)]
#[error("{path} is corrupt: {reason}", path = path.display())]
struct CorruptFile {
    path: PathBuf,
    reason: String,
}

/// The cause for which a database could not be opened. Every operation on it returns this error.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Unopened(pub String);

pub fn corrupt_file(path: &Path, reason: &str) -> EngineError {
    CorruptFile { path: path.to_owned(), reason: reason.to_owned() }.into()
}

pub fn io_error(operation: &str, path: &Path, error: io::Error) -> EngineError {
    format!("cannot {operation} {}: {error}", path.display()).into()
}

/// Converts the error of reading a file that must exist.
pub fn read_error(path: &Path, error: io::Error) -> EngineError {
    match error.kind() {
        io::ErrorKind::NotFound => corrupt_file(path, "it is missing"),
        io::ErrorKind::UnexpectedEof => corrupt_file(path, "unexpected end of file"),
        _ if is_device_error(&error) => corrupt_file(path, &error.to_string()),
        _ => io_error("read", path, error),
    }
}

/// Returns the cause if `error` means that files are corrupt, missing or unreadable.
pub fn corruption(error: &EngineError) -> Option<String> {
    if let Some(error) = error.downcast_ref() {
        return rows_corruption(error);
    }
    let is_corrupt = error.downcast_ref().is_some_and(is_rocks_corruption)
        || matches!(error.downcast_ref(), Some(KvError::Damaged(_)))
        || error.is::<CorruptFile>()
        || error.is::<Unopened>();
    is_corrupt.then(|| error.to_string())
}

/// Like [`corruption`], for a read. A row that passed its checksum but cannot be decoded is not corruption:
/// a rebuild would write the same row.
pub fn rows_corruption(error: &RowsError) -> Option<String> {
    match error {
        RowsError::Engine(error) => corruption(error),
        _ => None,
    }
}

fn is_rocks_corruption(error: &rocksdb::Error) -> bool {
    error.kind() == ErrorKind::Corruption
        || (error.kind() == ErrorKind::IOError && is_lost_file(error.as_ref()))
}

/// Whether the text of an I/O error from RocksDB, which has no error number, describes a missing file or a
/// failed read from the device.
fn is_lost_file(text: &str) -> bool {
    let has_any = |words: &[&str]| words.iter().any(|word| text.contains(word));
    let is_read = has_any(&["While pread", "While reading", "for random read", "for sequentially reading"]);
    let is_missing = text.contains("No such file or directory")
        && has_any(&[".sst", "/MANIFEST-", "/OPTIONS-"])
        && !text.contains("for appending");
    is_missing || (is_read && mentions_device_error(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_files_and_failed_reads_are_corruption() {
        let device = io::Error::from_raw_os_error(5).to_string().replace(" (os error 5)", "");
        for (operation, cause, is_lost) in [
            ("While pread offset 0 len 53: db/000009.sst", device.as_str(), true),
            ("While open a file for random read: db/000009.sst", "No such file or directory", true),
            ("while link file to to/000009.sst: db/000009.sst", "No such file or directory", true),
            ("While appending to file: db/000009.sst", &device, false),
            ("While fsync: db/MANIFEST-000005", &device, false),
            ("While appending to file: db/000009.sst", "No space left on device", false),
            ("While open a file for random read: db/000009.sst", "Permission denied", false),
            ("While open a file for random read: db/000009.sst", "Too many open files", false),
            ("While mkdir if missing: db", "No such file or directory", false),
        ] {
            assert_eq!(
                is_lost_file(&format!("IO error: {operation}: {cause}")),
                is_lost,
                "{operation}: {cause}"
            );
        }
        for (number, is_corrupt) in [(2, true), (5, true), (13, false), (24, false)] {
            let error = read_error(Path::new("rows"), io::Error::from_raw_os_error(number));
            assert_eq!(corruption(&error).is_some(), is_corrupt, "{error}");
        }
    }
}
