//! Administration commands. Most call a gateway; a few generate keys locally.
//!
//! A group such as `hay tenant` is one module, with its clap enum, a function `run` that dispatches on it, and
//! the subcommands. `hay audit`, `hay cluster` and `hay volume` keep the subcommands in submodules.

pub mod apply;
pub mod audit;
mod background_jobs;
#[cfg(feature = "servers")]
pub mod backup;
pub mod buckets;
pub mod chunking;
pub mod cluster;
mod coding;
pub mod encryption;
#[cfg(feature = "servers")]
pub mod filer;
mod follow;
#[cfg(feature = "servers")]
pub mod fsck;
mod grant_effects;
pub mod history;
pub mod jobs;
pub mod keys;
pub mod links;
pub(crate) mod lost_files;
#[cfg(feature = "servers")]
mod metadata_scrub;
pub mod namespaces;
pub mod own_tenant;
pub mod permissions;
mod policies;
pub mod public_links;
mod quota;
mod rate_limits;
mod review;
pub mod s3;
pub mod shared_with_me;
pub mod shares;
pub mod tenants;
#[cfg(test)]
mod testing;
pub mod tiers;
pub mod top;
pub mod usage;
pub mod users;
pub mod volume;
pub mod wait;
pub mod webhooks;
mod weights;
pub mod whoami;
