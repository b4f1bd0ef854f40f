//! Commands on a stopped filer's metadata.

pub(crate) mod conversion;
pub(crate) mod forced_recovery;
pub(crate) mod restored;
