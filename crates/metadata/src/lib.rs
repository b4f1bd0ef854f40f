//! The requests and replies of the filer's metadata operations, shared by the gateway, the filer client, the
//! filer and its state machine. This crate does no I/O. `docs/ARCHITECTURE.md` defines the terms.
//!
//! Commands, S3 requests and all that the Raft log or a row stores are encoded with postcard, which is positional: never
//! reorder or remove a field or a variant of theirs, and add variants only at the end. The requests that [`call`] lists,
//! and their replies, travel with the names of their fields and variants, so those names must not change either.

pub mod action;
pub mod activity;
pub mod audit;
pub mod backups;
pub mod buckets;
pub mod call;
pub mod caller;
mod checks;
pub mod conversion;
pub mod declarations;
pub mod events;
pub mod feed;
pub mod files;
pub mod keys;
pub mod labels;
pub mod leases;
mod limits;
pub mod lookup;
pub mod losses;
pub mod mirror_fences;
pub mod namespaces;
pub mod offsite;
pub mod permissions;
pub mod policies;
pub mod presigned;
pub mod principals;
pub mod requests;
pub mod review;
pub mod s3;
pub mod scope;
pub mod shared_with_me;
pub mod shares;
pub mod status;
pub mod tenants;
pub mod undo;
pub mod uploads;
pub mod usage;
