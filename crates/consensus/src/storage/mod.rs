//! A member's directory: its log, snapshots and small files, the apply thread, and their recovery at startup.

pub(crate) mod apply;
pub(crate) mod checked_file;
pub(crate) mod disk_space;
pub(crate) mod files;
pub(crate) mod finding;
pub(crate) mod group_id;
pub(crate) mod health;
pub(crate) mod identity;
pub(crate) mod lineage;
pub(crate) mod log;
pub(crate) mod open;
pub(crate) mod quarantine;
pub(crate) mod rebuild;
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod types;
