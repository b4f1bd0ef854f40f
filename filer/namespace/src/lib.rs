//! The filer's state machine: paths, contents, tenants, permissions and sharing.
//!
//! This crate does no I/O. A command reads rows and returns changed rows and a reply. Time, ids and
//! randomness arrive with the command.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. [`limits`], [`schema`]: the stored keys and values, and valid paths.
//! 2. [`rows`], [`command`]: reads and write batches; the commands of the log, their descriptions and context.
//! 3. [`access`]: authentication, permissions, bucket policies and the audit log.
//! 4. [`contents`], [`tree`]: references, manifests, garbage collection; put, delete, rename, versioning.
//! 5. [`features`], [`s3`]: the commands and queries of the native API; those of S3.
//! 6. [`apply`]: dispatches a command, and cleans up after all layers.
//!
//! # Terms
//!
//! Besides those in `docs/ARCHITECTURE.md`:
//!
//! - A *row* is one key-value pair of the metadata. Its *family* is its kind, comparable to a table.
//! - An *answer* is the reply to a client command, which is stored for retries.
//! - A *reference* is one use of a content. A content's or copy's *holders* are the tenants that reference it.
//! - A *marked* copy is one that garbage collection has marked for deletion.
//! - To *pack* a staged copy is to move its bytes into a volume.
//! - A share is *revocable* if its owner can later withdraw the files that others imported from it.
//! - To *drain* a manifest is to release its chunk references in the background once no file uses it.
//! - A *restricted caller* has only the access that permission tuples grant it. It is either from another
//!   tenant or an ordinary user. Its *home* is its own tenant.

mod access;
pub mod apply;
pub mod command;
mod contents;
mod features;
pub mod limits;
pub mod rows;
pub mod s3;
pub mod schema;
mod tree;

#[path = "tests/model/mod.rs"]
#[cfg(any(test, feature = "testing"))]
pub mod model;
#[cfg(test)]
mod tests;

// For other crates, which need not know the layers. This crate's own code names the layer.
pub use access::{audit, authentication, grant_list, permission_query, permissions, scope};
pub use apply::prefetch;
pub use contents::{
    backup, chunking, cross_tenant, encryption, fences, gc, leaves, losses, merge, reconcile, reuse, savings,
    spares, staged, stored_backup,
};
pub use features::{
    charging, compose, conversion, denials, directory_quotas, events, leases, links, mirror_fences, offsite,
    presigned, principals, public_links, query, refused, review, shared_namespaces, shared_with_me, shares,
    staging, tenants, undo, uploads,
};
pub use rows::{log_state, refusal};
pub use tree::{audited, delete, feed, follow, hints, labels, lost_files, pending_renames, user_metadata};
