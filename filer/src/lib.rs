//! The filer: path index, manifests, contents and references, as a state machine behind a replicated log.
//!
//! The state machine itself is the `hay-namespace` crate. `store` keeps its rows in an embedded engine, and
//! `postgres` in a database that several filers share. `server` runs the filer, and `grpc` converts its
//! messages.
//!
//! `docs/ARCHITECTURE.md` defines the terms.

mod fair_queue;
mod grpc;
mod limits;
mod partitions;
pub mod postgres;
mod row_watch;
pub mod server;
pub mod store;

pub use hay_namespace::command::{Bootstrapped, TokenHash};
pub use postgres::{Address as PostgresAddress, AddressError as PostgresAddressError};
pub use postgres::{SharedContent, Steps as SharedContentSteps};
pub use server::{CollectorConfig, Filer, FilerConfig, FilerDeps, FilerNetwork, PathIndexMode, StartError};
pub use server::{ConversionError, Progress, force_single_node, from_postgres, into_postgres, mark_restored};
pub use server::{OffsiteConfig, OffsiteTarget, PackerConfig, StoreNeedles};
