//! Errors returned by the simulated disk.

use std::io;

pub(crate) fn absent() -> io::Error {
    io::ErrorKind::NotFound.into()
}

/// The error for calls by a crashed process. A real process would not survive to see it.
pub(crate) fn switched_off() -> io::Error {
    io::Error::other("the machine was switched off")
}
