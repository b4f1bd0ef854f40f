//! Counts and reports the results of a recursive command.

use hay_command::{Exit, Output, Progress, Stop};
use hay_common::units::{counted, show_bytes};
use serde::Serialize;

/// Maximum number of failures listed in the summary. All are counted and printed to stderr as they occur.
const FAILURES_KEPT: usize = 1_000;

/// A file or directory that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failed {
    pub path: String,
    /// A stable, machine-readable error code.
    pub code: String,
    pub message: String,
}

/// Counts of entries that were deliberately skipped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Skipped {
    pub symlinks: u64,
    /// Sockets, pipes and devices.
    pub special: u64,
    /// Partial files left by interrupted downloads.
    pub parts: u64,
    /// Shared namespaces, which must be downloaded by their own paths.
    pub namespaces: u64,
}

/// The totals of a recursive command.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Tally {
    /// Number of files processed successfully.
    pub files: u64,
    /// Total size of those files.
    pub bytes: u64,
    /// Number of directories created explicitly.
    pub directories: u64,
    pub skipped: Skipped,
    /// Number of failures.
    pub failed: u64,
    /// The first `FAILURES_KEPT` failures.
    pub failures: Vec<Failed>,
}

/// Details for the summary of a recursive command.
pub struct End<'a> {
    /// Source and destination, each with its JSON field name.
    pub places: &'a [(&'static str, String)],
    /// The destination, as shown in text output.
    pub to: String,
    /// The action as a past participle, such as "copied".
    pub done: &'static str,
    pub seconds: f64,
    /// The error that stopped the command early, if any.
    pub gone: Option<Stop>,
}

impl Tally {
    /// Prints the summary and returns the exit code.
    pub fn tell(&self, out: Output, end: End<'_>) -> Result<Exit, Stop> {
        let End { places, to, done, seconds, gone } = end;
        if out.json() {
            let mut value = serde_json::to_value(self).unwrap_or_default();
            if let Some(map) = value.as_object_mut() {
                map.extend(places.iter().map(|(name, place)| ((*name).to_owned(), place.as_str().into())));
                map.insert("seconds".into(), seconds.into());
                map.insert("complete".into(), gone.is_none().into());
            }
            out.value(&value)?;
        } else {
            let files = counted(self.files, "file", "files");
            let (bytes, remarks) = (show_bytes(self.bytes), self.remarks());
            out.line(format_args!("{files}, {bytes} in {seconds:.1} s to {to}{remarks}"))?;
        }
        match gone {
            None => Ok(self.exit()),
            Some(stop) => {
                out.note(format_args!("hay: stopped, not all was {done}: {}", stop.message));
                Ok(stop.exit)
            }
        }
    }

    /// Counts a successful file.
    pub fn file(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes += bytes;
    }

    /// Prints a failure immediately and counts it.
    pub fn fail(&mut self, path: &str, stop: &Stop, out: Output, progress: &Progress) {
        let path = hay_common::text::shown(path);
        progress.say(|| out.note(format_args!("hay: {path}: {}", stop.message)));
        self.count(path, stop);
    }

    fn count(&mut self, path: String, stop: &Stop) {
        self.failed += 1;
        if self.failures.len() < FAILURES_KEPT {
            self.failures.push(Failed { path, code: stop.code.clone(), message: stop.message.clone() });
        }
    }

    /// The exit code for these totals.
    pub fn exit(&self) -> Exit {
        match (self.failed, self.files + self.directories) {
            (0, _) => Exit::Ok,
            (_, 0) => Exit::Failed,
            _ => Exit::Partial,
        }
    }

    /// The suffix of a summary line, listing skipped and failed entries.
    pub fn remarks(&self) -> String {
        let mut text = String::new();
        for (count, one, many) in [
            (self.skipped.symlinks, "symlink skipped", "symlinks skipped"),
            (self.skipped.special, "special file skipped", "special files skipped"),
            (
                self.skipped.parts,
                "part of an unfinished download skipped",
                "parts of unfinished downloads skipped",
            ),
            (self.skipped.namespaces, "shared namespace skipped", "shared namespaces skipped"),
            (self.failed, "failed", "failed"),
        ] {
            if count > 0 {
                text.push_str(", ");
                text.push_str(&counted(count, one, many));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_tells_all_from_some_from_none() {
        let mut tally = Tally::default();
        assert_eq!(tally.exit(), Exit::Ok);
        tally.count("a".into(), &Stop::local("x"));
        assert_eq!(tally.exit(), Exit::Failed);
        tally.file(3);
        assert_eq!(tally.exit(), Exit::Partial);
        assert_eq!(tally.remarks(), ", 1 failed");
    }

    #[test]
    fn failures_are_all_counted_but_not_all_kept() {
        let mut tally = Tally::default();
        for _ in 0..FAILURES_KEPT + 5 {
            tally.count("a".into(), &Stop::local("x"));
        }
        assert_eq!((tally.failed, tally.failures.len()), (FAILURES_KEPT as u64 + 5, FAILURES_KEPT));
    }
}
