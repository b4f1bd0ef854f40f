//! Reports the results of a command on many files.

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, pluralize};
use hay_transfer::limits::BATCH_FILE_BYTES_MAX;
pub use hay_transfer::tree::totals::Totals;
use hay_transfer_types::{Error, Traffic};

/// Points out a `--base` that had no effect.
pub fn note_unused_base(traffic: Traffic, out: Output) {
    if traffic.reused_bytes == 0 && traffic.sent_bytes > BATCH_FILE_BYTES_MAX {
        out.note("hay: the whole file was sent, because --base is missing, unusable or too different");
    }
}

/// Prints a file's failure above the progress bar.
pub fn print_failure(path: &str, message: &str, out: Output, progress: &Progress) {
    progress.suspend(|| out.note(format_args!("hay: {}: {message}", escape_controls(path))));
}

/// Details for the summary of a recursive command.
pub struct Summary<'a> {
    /// Source and destination, each with its JSON field name.
    pub paths: &'a [(&'static str, String)],
    /// The destination, as shown in text output.
    pub to: String,
    /// The action as a past participle, such as "copied".
    pub verb: &'static str,
    pub seconds: f64,
    /// The error that stopped the command early, if any.
    pub fatal_error: Option<CommandError>,
}

/// The output and the exit code for [`Totals`].
pub trait PrintTotals {
    /// Prints the summary and returns the exit code.
    fn print_summary(&self, out: Output, summary: Summary<'_>) -> Result<Exit, CommandError>;

    /// Prints a failure immediately and counts it.
    fn fail(&mut self, path: &str, error: &Error, out: Output, progress: &Progress);

    fn exit(&self) -> Exit;

    /// The suffix of a summary line, listing skipped and failed entries.
    fn summary_suffix(&self) -> String;
}

impl PrintTotals for Totals {
    fn print_summary(&self, out: Output, summary: Summary<'_>) -> Result<Exit, CommandError> {
        let Summary { paths, to, verb, seconds, fatal_error } = summary;
        if out.json() {
            let mut value = serde_json::to_value(self).unwrap_or_default();
            if let Some(map) = value.as_object_mut() {
                map.extend(paths.iter().map(|(name, path)| ((*name).to_owned(), path.as_str().into())));
                map.insert("seconds".into(), seconds.into());
                map.insert("complete".into(), fatal_error.is_none().into());
            }
            out.value(&value)?;
        } else {
            let files = pluralize(self.files, "file", "files");
            let (bytes, summary_suffix) = (format_bytes(self.bytes), self.summary_suffix());
            out.line(format_args!("{files}, {bytes} in {seconds:.1} s to {to}{summary_suffix}"))?;
        }
        match fatal_error {
            None => Ok(self.exit()),
            Some(error) => {
                out.note(format_args!("hay: stopped before all files were {verb}: {}", error.message));
                Ok(error.exit)
            }
        }
    }

    fn fail(&mut self, path: &str, error: &Error, out: Output, progress: &Progress) {
        if self.add_failure(path, error) {
            print_failure(path, &error.message, out, progress);
        }
    }

    fn exit(&self) -> Exit {
        match (self.failed, self.files + self.directories + self.skipped.unchanged + self.skipped.existing) {
            (0, _) => Exit::Ok,
            (_, 0) => Exit::Failed,
            _ => Exit::Partial,
        }
    }

    fn summary_suffix(&self) -> String {
        let mut text = self.traffic.map(Traffic::suffix).unwrap_or_default();
        for (count, one, many) in [
            (self.skipped.unchanged, "unchanged file skipped", "unchanged files skipped"),
            (self.skipped.existing, "existing file skipped", "existing files skipped"),
            (self.skipped.symlinks, "symlink skipped", "symlinks skipped"),
            (self.skipped.special, "special file skipped", "special files skipped"),
            (self.skipped.partial_downloads, "partial download skipped", "partial downloads skipped"),
            (self.skipped.namespaces, "shared namespace skipped", "shared namespaces skipped"),
            (self.failed, "failed", "failed"),
        ] {
            if count > 0 {
                text.push_str(", ");
                text.push_str(&pluralize(count, one, many));
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_code_distinguishes_partial_failure() {
        let mut totals = Totals::default();
        assert_eq!(totals.exit(), Exit::Ok);
        totals.add_failure("a", &Error::local("x"));
        assert_eq!(totals.exit(), Exit::Failed);
        totals.add_file(3);
        assert_eq!(totals.exit(), Exit::Partial);
        assert_eq!(totals.summary_suffix(), ", 1 failed");
    }
}
