//! File operations, independent of the protocol that requests them.
//!
//! A handler parses its request, calls one operation and formats the result. Operations take plain arguments
//! and byte streams, and return domain values and errors. They handle no headers, queries or status codes.
//! A path is relative to the tree that the caller operates on, and must already be valid.

pub(crate) mod abandon;
pub(crate) mod archive;
pub(crate) mod archive_format;
pub(crate) mod backup;
pub(crate) mod compaction;
pub(crate) mod complete;
pub(crate) mod compose;
pub(crate) mod conversion;
pub(crate) mod copy;
pub(crate) mod delta;
pub(crate) mod directory_chunks;
pub(crate) mod entries;
pub(crate) mod fingerprint;
pub(crate) mod md5_states;
pub(crate) mod patch;
pub(crate) mod promotion;
pub(crate) mod put;
pub(crate) mod put_new;
pub(crate) mod ranges;
pub(crate) mod read;
pub(crate) mod recipe;
pub(crate) mod replaced;
pub(crate) mod resumable;
pub(crate) mod server_probes;
pub(crate) mod store;
pub(crate) mod uploads;
