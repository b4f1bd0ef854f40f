//! The filer service: startup, request handling, background jobs and shutdown.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `backend`, `config`, `reader`, `volumes`: the metadata, the settings and the volume servers.
//! 2. `state`, `core`: what requests and jobs share, and the basic queries and commands.
//! 3. `requests`, `merge`, `spares`: the features of clients, and the choice between copies of a content.
//! 4. `filer`: the handle that owns the core and the running jobs.
//! 5. `losses`, `jobs`, `offsite`, `consolidation`, `webhooks`, `failover`: background work.
//! 6. `dispatch`, `admin`: the entry points for clients and administrators.
//! 7. `start`, `stop`, `offline`: startup, shutdown, and commands on a stopped filer.

pub(crate) mod admin;
mod backend;
mod config;
mod consolidation;
pub(crate) mod core;
pub(crate) mod dispatch;
mod failover;
mod filer;
mod jobs;
mod losses;
pub(crate) mod merge;
pub(crate) mod offline;
mod offsite;
mod reader;
pub(crate) mod requests;
pub(crate) mod spares;
mod start;
pub(crate) mod state;
pub(crate) mod stop;
#[cfg(test)]
mod tests;
pub(crate) mod volumes;
mod webhooks;

pub use self::config::{FilerConfig, FilerDeps, FilerNetwork, PathIndexMode, default_cache_size_mb};
pub use self::jobs::collector::CollectorConfig;
pub use self::jobs::packer::PackerConfig;
pub use config::{OffsiteConfig, OffsiteTarget, OwnKey};
pub use failover::FailoverConfig;
pub use filer::Filer;
pub use offline::conversion::{ConversionError, Move, Moved, Progress, from_postgres, into_postgres};
pub use offline::forced_recovery::{force_single_node, forced_recovery};
pub use offline::restored::{Restored, mark_restored};
pub use start::StartError;
pub(crate) use state::gc_status::GcStatus;
pub(crate) use state::staging::Staging;
pub use volumes::clients::{ReadReplicas, RemoveNeedles, Removed, StoreNeedles};
