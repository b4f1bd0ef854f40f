//! The filer's state machine: paths, contents, tenants, permissions and sharing.
//!
//! This crate does no I/O. A command reads rows and returns changed rows and a reply. Time, ids and randomness
//! arrive with the command. [`schema`] defines the stored keys and values.

pub mod across;
pub mod ahead;
pub mod apply;
pub mod audit;
pub mod backup;
mod batch;
pub mod charging;
pub mod chunking;
pub mod collect;
pub mod command;
pub mod compose;
mod content;
pub mod delete;
mod directory;
pub mod encryption;
pub mod feed;
pub mod leaves;
pub mod limits;
pub mod links;
mod manifest;
pub mod merge;
pub mod moves;
pub mod path;
pub mod people;
pub mod permissions;
mod put;
pub mod query;
mod quota;
pub mod reconcile;
pub mod refused;
mod rename;
mod retention;
pub mod rows;
mod said;
pub mod schema;
mod seen;
mod session;
pub mod shares;
pub mod spaces;
pub mod staging;
pub mod stored_backup;
mod sweep;
pub mod tenants;
pub mod uploads;

#[cfg(any(test, feature = "testing"))]
pub mod model;
#[cfg(test)]
mod tests;
