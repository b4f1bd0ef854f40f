//! The filer service: startup, request handling, background jobs and shutdown.

mod admission;
mod audit;
mod backend;
mod backup;
pub(crate) mod backup_export;
mod bootstrap;
mod charging;
mod config;
mod conversion;
pub(crate) mod core;
mod cross_tenant;
pub(crate) mod encryption;
mod feed;
mod feed_waiters;
mod filer;
mod forced_recovery;
mod free_space;
mod gc_status;
mod jobs;
mod losses;
mod offsite;
pub(crate) mod permissions;
mod probe;
mod queries;
mod reconciler;
mod restored;
mod s3;
mod staging;
mod state_version;
mod status;
mod tenant_locks;
#[cfg(test)]
mod tests;
pub(crate) mod uploads;
mod volume_clients;

pub use self::config::{FilerConfig, FilerDeps, FilerNetwork, PathIndexMode, default_cache_size_mb};
pub use self::conversion::{ConversionError, Progress, from_postgres, into_postgres};
pub use self::filer::{Filer, StartError};
pub use self::forced_recovery::{force_single_node, forced_recovery};
pub(crate) use self::gc_status::GcStatus;
pub use self::jobs::collector::CollectorConfig;
pub use self::jobs::packer::PackerConfig;
pub use self::offsite::{OffsiteConfig, OffsiteTarget};
pub use self::restored::mark_restored;
pub(crate) use self::staging::Staging;
pub use self::volume_clients::{ReadReplicas, RemoveNeedles, Removed, StoreNeedles};
