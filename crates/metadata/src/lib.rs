//! The requests and replies of the filer's metadata operations, shared by the gateway, the filer client, the
//! filer and its state machine. This crate does no I/O. `docs/ARCHITECTURE.md` defines the terms.
//!
//! Types that derive `Serialize` travel to the filer, or are stored in the Raft log or in rows. Their encoding is
//! postcard, which is positional: never reorder or remove a field or a variant, and add variants only at the end.

pub mod action;
pub mod activity;
pub mod audit;
pub mod backups;
pub mod buckets;
pub mod caller;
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
pub mod query;
pub mod review;
pub mod s3;
pub mod shared_with_me;
pub mod shares;
pub mod status;
pub mod tenants;
pub mod undo;
pub mod uploads;
pub mod usage;
