//! Errors returned by the simulated disk.

use std::io;

pub(crate) fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

/// The error for calls by a crashed process. A real process would not survive to see it.
pub(crate) fn process_crashed() -> io::Error {
    io::Error::other("the simulated process has crashed")
}
