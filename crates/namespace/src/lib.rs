//! The filer's state machine: paths, contents, tenants, permissions and sharing.
//!
//! This crate does no I/O. A command reads rows and returns changed rows and a reply. Time, ids and
//! randomness arrive with the command. [`schema`] defines the stored keys and values.

pub mod apply;
pub mod audit;
pub mod backup;
mod batch;
pub mod charging;
pub mod chunking;
pub mod command;
pub mod compose;
mod content;
pub mod cross_tenant;
pub mod delete;
mod directory;
pub mod encryption;
mod entry_cache;
pub mod feed;
pub mod gc;
pub mod leaves;
pub mod limits;
pub mod links;
mod manifest;
pub mod merge;
pub mod path;
pub mod pending_renames;
pub mod permissions;
mod policy;
pub mod prefetch;
pub mod principals;
mod put;
pub mod query;
mod quota;
pub mod reconcile;
pub mod refused;
mod rename;
mod retention;
pub mod rows;
pub mod schema;
mod session;
pub mod shared_namespaces;
pub mod shares;
pub mod staging;
pub mod stored_backup;
mod sweep;
pub mod tenants;
pub mod uploads;

#[cfg(any(test, feature = "testing"))]
pub mod model;
#[cfg(test)]
mod tests;
