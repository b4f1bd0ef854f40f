//! Writes to stdout and stderr. With `--json`, stdout carries only JSON.

use std::fmt::Display;
use std::io::{self, Write};

use serde::Serialize;

/// A command's output streams and format.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
}

impl Output {
    /// Selects JSON or human-readable output.
    pub fn new(json: bool) -> Self {
        Self { json }
    }

    /// Whether `--json` was given.
    pub fn json(self) -> bool {
        self.json
    }

    /// Prints a line of text to stdout. A closed pipe is not an error.
    pub fn line(self, text: impl Display) -> io::Result<()> {
        ignore_broken_pipe(writeln!(io::stdout().lock(), "{text}"))
    }

    /// Prints a JSON document to stdout on one line.
    ///
    /// # Errors
    /// As [`Output::line`].
    pub fn value(self, value: &impl Serialize) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let written = serde_json::to_writer(&mut out, value).map_err(io::Error::from);
        ignore_broken_pipe(written.and_then(|()| out.write_all(b"\n")))
    }

    /// Prints a diagnostic to stderr, ignoring write errors.
    pub fn note(self, text: impl Display) {
        let _ = writeln!(io::stderr().lock(), "{text}");
    }
}

/// Ignores a broken pipe, so that `hay volume repair --all --yes | head` still finishes its work and returns
/// its exit code. Commands that only list write to stdout directly and stop at a broken pipe.
fn ignore_broken_pipe(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_pipe_is_ignored_but_full_disk_is_not() {
        let (reader, mut closed) = io::pipe().unwrap();
        drop(reader);
        assert!(ignore_broken_pipe(closed.write_all(b"line\n")).is_ok());
        let mut full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        assert!(ignore_broken_pipe(full.write_all(b"line\n")).is_err());
    }
}
