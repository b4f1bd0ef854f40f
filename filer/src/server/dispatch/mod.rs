//! Passes each command and query of a client to the features that it involves.

pub(crate) mod commands;
pub(crate) mod lookups;
pub(crate) mod queries;
