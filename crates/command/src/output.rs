//! What goes to stdout and stderr. With `--json` stdout holds JSON and nothing else.

use std::fmt::Display;
use std::io::{self, Write};

use serde::Serialize;

/// Where a command speaks.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
}

impl Output {
    /// Speaks JSON on stdout if `json`.
    pub fn new(json: bool) -> Self {
        Self { json }
    }

    /// Whether stdout is for programs.
    pub fn json(self) -> bool {
        self.json
    }

    /// A line for people on stdout.
    ///
    /// # Errors
    /// When stdout can't be written, but for a pipe that was closed.
    pub fn line(self, text: impl Display) -> io::Result<()> {
        unless_closed(writeln!(io::stdout().lock(), "{text}"))
    }

    /// A JSON document on stdout, on one line.
    ///
    /// # Errors
    /// As [`Output::line`].
    pub fn value(self, value: &impl Serialize) -> io::Result<()> {
        let mut out = io::stdout().lock();
        let written = serde_json::to_writer(&mut out, value).map_err(io::Error::from);
        unless_closed(written.and_then(|()| out.write_all(b"\n")))
    }

    /// A remark on stderr. That stderr is closed is nobody's trouble.
    pub fn note(self, text: impl Display) {
        let _ = writeln!(io::stderr().lock(), "{text}");
    }
}

/// `hay volume repair --all --yes | head`: the reader has seen enough, and the command still does its work and says by its exit code how that ended.
/// What only lists writes to stdout by itself, and ends there.
fn unless_closed(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_pipe_ends_no_command_and_a_full_disk_does() {
        let (reader, mut closed) = io::pipe().unwrap();
        drop(reader);
        assert!(unless_closed(closed.write_all(b"line\n")).is_ok());
        let mut full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        assert!(unless_closed(full.write_all(b"line\n")).is_err());
    }
}
