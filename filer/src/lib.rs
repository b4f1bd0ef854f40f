//! The filer: path index, manifests, contents and references, as a state machine behind a replicated log.
//!
//! The state machine itself is the `hay-namespace` crate.
//!
//! `docs/ARCHITECTURE.md` defines the terms.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `partitions`, `row_watch`, `fair_queue`: what both backends share.
//! 2. `store`: keeps the rows in an embedded engine.
//! 3. `postgres`: keeps them in a database that several filers share.
//! 4. `server`: runs the filer on either.
//! 5. `grpc`: converts its messages.

mod fair_queue;
mod grpc;
mod limits;
mod partitions;
pub mod postgres;
mod row_watch;
pub mod server;
pub mod store;

pub use hay_namespace::command::{Bootstrapped, TokenHash};
pub use limits::OFFSITE_LAST_POINT_TIMEOUT;
pub use postgres::{
    Address as PostgresAddress, AddressError as PostgresAddressError, SharedContent,
    Steps as SharedContentSteps,
};
pub use postgres::{DatabaseRelease, LostPeriod, OnLostCommits};
pub use server::{
    CollectorConfig, ConversionError, Filer, FilerConfig, FilerDeps, FilerNetwork, OffsiteConfig,
    OffsiteTarget, OwnKey, PackerConfig, PathIndexMode, Progress, StartError, StoreNeedles,
    force_single_node, from_postgres, into_postgres, mark_restored,
};
pub use server::{FailoverConfig, Restored};
