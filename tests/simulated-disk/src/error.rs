//! What a disk says when it does not do what it was asked.

use std::io;

pub(crate) fn absent() -> io::Error {
    io::ErrorKind::NotFound.into()
}

/// What becomes of a process whose machine is gone: it is never told.
pub(crate) fn switched_off() -> io::Error {
    io::Error::other("the machine was switched off")
}
