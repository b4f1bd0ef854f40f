//! The filer's background jobs. Each implements [`hay_jobs::Job`] and appears in `hay job list`.

pub(super) mod backup_exporter;
pub(super) mod bucket_sizes;
pub(super) mod charging;
pub(super) mod collector;
pub(super) mod deleted_rows;
pub(super) mod denial_writer;
pub(super) mod drainer;
pub(super) mod feed_expiry;
pub(super) mod feed_poller;
pub(super) mod free_space;
pub(super) mod hint_refresher;
pub(super) mod leadership;
pub(super) mod lifecycle;
pub(super) mod losses;
pub(super) mod manifest_dedup;
pub(super) mod merge_backoff;
pub(super) mod merger;
pub(super) mod packer;
pub(super) mod quota_counter;
mod reencryption;
pub(super) mod rename_mover;
mod report;
pub(super) mod saved_sets;
pub(super) mod ticker;
mod tier_estimates;
