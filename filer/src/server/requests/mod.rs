//! The queries and commands of clients, by feature.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod buckets;
mod callers;
pub(crate) mod charging;
pub(crate) mod conversion;
pub(crate) mod cross_tenant;
pub(crate) mod encryption;
pub(crate) mod feed;
pub(crate) mod follower;
mod permissions;
pub(crate) mod queries;
pub(crate) mod reports;
pub(crate) mod s3;
pub(crate) mod staged_puts;
pub(crate) mod state_version;
mod uploads;
