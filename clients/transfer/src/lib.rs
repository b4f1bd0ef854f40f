//! Transfers files between local disks and stores (docs/design/contents.md).
//!
//! The library prints nothing. It returns results and typed errors, and counts bytes in a
//! [`Progress`](hay_transfer_types::Progress). Those types are in `hay-transfer-types`, which the mount uses too.
//!
//! A *base* is a file that the receiving side already has, and whose data a transfer reuses.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `limits`, `plan`: decisions without I/O.
//! 2. `local`, `store`: local files, and requests to a store.
//! 3. `file`: the upload, download or copy of one file.
//! 4. `tree`: transfers and comparisons of directory trees.
//! 5. `mirror`: keeps a second store up to date.
//! 6. `failover`: moves the writers to that store, and back.

pub mod failover;
pub mod file;
pub mod limits;
pub mod local;
pub mod mirror;
pub mod plan;
pub mod store;
pub mod tree;
