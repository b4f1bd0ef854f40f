//! The state that request handlers and background jobs share.

pub(crate) mod activity;
pub(crate) mod audit;
pub(crate) mod backup_export;
pub(crate) mod bucket_sizes;
pub(crate) mod command_gate;
pub(crate) mod conversion;
pub(crate) mod feed_waiters;
pub(crate) mod free_space;
pub(crate) mod gc_status;
pub(crate) mod hints;
pub(crate) mod losses;
pub(crate) mod offsite;
pub(crate) mod referrals;
pub(crate) mod staging;
