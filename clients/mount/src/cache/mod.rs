//! What a mount and its kernel remember about entries.

pub(crate) mod inodes;
pub(crate) mod kernel;
pub(crate) mod leases;
pub(crate) mod locations;
pub(crate) mod open_file;
