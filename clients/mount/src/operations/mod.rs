//! The methods of [`crate::FileSystem`] .

pub(crate) mod anchors;
pub(crate) mod commit;
pub(crate) mod copy;
pub(crate) mod deferral;
pub(crate) mod feed;
pub(crate) mod fences;
pub(crate) mod files;
pub(crate) mod listing;
pub(crate) mod locks;
pub(crate) mod lookup;
pub(crate) mod names;
mod pages;
pub(crate) mod quota;
mod symlinks;
pub(crate) mod upkeep;
pub(crate) mod writes;
