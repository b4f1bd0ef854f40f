//! What a recursive command did, and what it could not do.

use hay_command::{Exit, Output, Progress, Stop};
use hay_common::units::{counted, show_bytes};
use serde::Serialize;

/// Failures that are kept by name; all are counted, and all are written to stderr as they happen.
const FAILURES_KEPT: usize = 1_000;

/// One thing that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failed {
    /// Which file or directory.
    pub path: String,
    /// A stable word.
    pub code: String,
    /// Why.
    pub message: String,
}

/// What was passed over on purpose.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Skipped {
    /// Symlinks.
    pub symlinks: u64,
    /// Sockets, pipes and devices.
    pub special: u64,
    /// What interrupted downloads have left.
    pub parts: u64,
    /// Shared namespaces: each is fetched by its own path.
    pub namespaces: u64,
}

/// The counts of a recursive command.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Tally {
    /// Files done.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Directories made on their own.
    pub directories: u64,
    /// What was passed over.
    pub skipped: Skipped,
    /// How many failed.
    pub failed: u64,
    /// The first of them.
    pub failures: Vec<Failed>,
}

/// How a recursive command ended.
pub struct End<'a> {
    /// Between which places, by the names that they have in the JSON.
    pub places: &'a [(&'static str, String)],
    /// Where all went, as people are told.
    pub to: String,
    /// What was done with it.
    pub done: &'static str,
    /// How long it took.
    pub seconds: f64,
    /// Why it stopped early.
    pub gone: Option<Stop>,
}

impl Tally {
    /// Tells what was done, and how it ended.
    ///
    /// # Errors
    /// Where stdout takes nothing.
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

    /// A file is done.
    pub fn file(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes += bytes;
    }

    /// Something failed: it is said at once, and counted.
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

    /// The exit code that the counts amount to.
    pub fn exit(&self) -> Exit {
        match (self.failed, self.files + self.directories) {
            (0, _) => Exit::Ok,
            (_, 0) => Exit::Failed,
            _ => Exit::Partial,
        }
    }

    /// The remarks behind a summary line: what was skipped and what failed.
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
