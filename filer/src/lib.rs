//! The filer: path index, manifests, contents and references, as a state machine behind a replicated log.
//!
//! The state machine itself is the `hay-namespace` crate. `store` keeps its rows in an embedded engine, and
//! `postgres` in a database that several filers share. `server` runs the filer, and `grpc` converts its
//! messages.
//!
//! Terms used throughout:
//! - A *content* is a chunk of file data, identified by its hash. A *copy* is one stored instance of it.
//! - A *tree* is the directory tree of a tenant or of a shared namespace, identified by a tenant id.
//! - *Log time* is the state machine's clock. Only commands advance it, so all members agree on it.

mod grpc;
mod limits;
pub mod postgres;
mod row_watch;
pub mod server;
pub mod store;

pub use hay_namespace::command::{Bootstrapped, TokenHash};
pub use postgres::{Address as PostgresAddress, AddressError as PostgresAddressError};
pub use postgres::{SharedContent, Steps as SharedContentSteps};
pub use server::{CollectorConfig, Filer, FilerConfig, FilerDeps, FilerNetwork, PathIndexMode, StartError};
pub use server::{ConversionError, Progress, force_single_node, from_postgres, into_postgres, mark_restored};
pub use server::{PackerConfig, StoreNeedles};
