//! The filer's state machine: paths, contents, tenants, permissions and sharing.
//!
//! This crate does no I/O. A command reads rows and returns changed rows and a reply. Time, ids and
//! randomness arrive with the command. [`schema`] defines the stored keys and values.
//!
//! # Terms
//!
//! - A *row* is one key-value pair of the metadata. Its *family* is its kind, comparable to a table.
//! - A *tree* is the directory hierarchy of a tenant or shared namespace, identified by a tenant id. An
//!   *entry* is a file, directory or link in it.
//! - A *content* is a chunk of file data, identified by its hash. A *copy* is one stored instance of a
//!   content, and the copy's *holders* are the tenants that reference it.
//! - A *manifest* is the chunk list of a large file. To *drain* one is to release its chunk references in
//!   the background once no file uses it.
//! - *Log time* is a clock that is replicated through the log and never decreases.
//! - A *restricted caller* has only the access that permission tuples grant it. It is either from another
//!   tenant or an *ordinary user*, one who does not manage the tenant. Its *home* is its own tenant.

pub mod apply;
pub mod audit;
pub mod authentication;
pub mod backup;
mod batch;
pub mod charging;
pub mod chunking;
pub mod command;
pub mod compose;
mod content;
mod context;
pub mod cross_tenant;
pub mod delete;
mod directory;
pub mod encryption;
mod entry_cache;
pub mod feed;
pub mod gc;
pub mod hints;
pub mod leaves;
pub mod limits;
pub mod links;
pub mod log_state;
pub mod losses;
mod manifest;
pub mod merge;
pub mod path;
pub mod pending_renames;
pub mod permissions;
mod policy;
pub mod prefetch;
pub mod presigned;
pub mod principals;
mod put;
pub mod query;
mod quota;
pub mod reconcile;
pub mod refusal;
pub mod refused;
mod rename;
mod retention;
pub mod rows;
pub mod s3;
pub mod savings;
pub mod schema;
mod session;
pub mod shared_namespaces;
pub mod shared_with_me;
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
