//! Passes each command and lookup of a client to the features that it involves.

pub(crate) mod commands;
pub(crate) mod lookups;
