//! What administrators and the server's process ask of a filer.

pub(crate) mod backup;
pub(crate) mod bootstrap;
pub(crate) mod reconciler;
pub(crate) mod status;
