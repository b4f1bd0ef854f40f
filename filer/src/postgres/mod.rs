//! Metadata storage in PostgreSQL, for deployments that outgrow one machine.
//!
//! The state machine is the same as on every other engine: it reads rows and returns changes, so the same
//! commands give the same replies. The difference is that the database orders the commands. There is no
//! replicated log. A command, or a batch of waiting commands, is one transaction, and any number of filers
//! share the database. A filer caches nothing that another filer could change.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `error`, `sql`: maps rows to tables and statements.
//! 2. `connect`, `failure`: connections, and the classification of their errors.
//! 3. `access`: reads, writes and locks rows.
//! 4. `shared_content`, `commands`: applies commands in transactions, and maintains the optional index.
//! 5. `distributed`: replaces the tables and locks, for databases that span several machines.
//! 6. `migrations`: creates and upgrades the tables.
//! 7. `database`, `offline`: the handle of a running filer, and the commands of an operator.

pub(crate) mod access;
pub(crate) mod commands;
mod connect;
pub(crate) mod database;
mod distributed;
mod error;
mod failure;
mod migrations;
pub(crate) mod offline;
pub(crate) mod shared_content;
pub(crate) mod sql;

#[cfg(test)]
mod tests;

pub use self::connect::{Address, AddressError};
pub use self::distributed::check::{CheckResult, CheckStatus, check_database};
pub(crate) use self::distributed::offline::OfflineTable;
pub use self::error::OpenError;
pub(crate) use access::fence::DatabaseState;
pub use access::history::LostPeriod;
pub use database::failover::OnLostCommits;
pub(crate) use database::prediction::Prediction;
pub use migrations::older::DatabaseRelease;
pub(crate) use offline::bulk::Bulk;
pub use offline::shared_content::{SharedContent, StepError};
pub use shared_content::Steps;
