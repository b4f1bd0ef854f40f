//! Changes to the entries of a tree, which the native API and S3 share.

pub(crate) mod arrival;
pub mod audited;
pub(crate) mod buckets;
pub mod delete;
pub(crate) mod directory;
pub(crate) mod event_cursors;
pub(crate) mod event_rules;
pub mod feed;
pub mod follow;
pub(crate) mod former_paths;
pub mod hints;
pub mod labels;
pub(crate) mod linked_files;
pub mod lost_files;
pub(crate) mod mirror_fences;
pub(crate) mod pending_encryption;
pub mod pending_renames;
pub(crate) mod put;
pub(crate) mod quota_events;
pub(crate) mod rename;
mod save_by_rename;
pub(crate) mod saved;
pub mod user_metadata;
pub(crate) mod versioning;
