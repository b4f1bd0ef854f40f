//! The methods of [`crate::FileSystem`] that read contents or change something.

pub(crate) mod commit;
pub(crate) mod feed;
pub(crate) mod files;
pub(crate) mod listing;
pub(crate) mod names;
