//! A client of the gateway's HTTP API.

#![warn(missing_docs)]

mod answer;
mod archive;
mod archive_end;
mod audit;
mod backups;
mod bandwidth;
mod body;
mod changes;
mod client;
mod cluster;
pub mod config;
mod copies;
mod encryption;
mod error;
mod fetch;
mod listings;
mod namespaces;
mod people;
mod permissions;
pub mod remote;
mod retries;
mod routes;
#[cfg(any(test, feature = "testing"))]
pub mod scripted;
mod servers;
mod shares;
mod tenants;
#[cfg(test)]
mod tests;
mod tiers;
mod uploads;
mod usage;

pub use answer::{Entry, EntryType, FileChunk, Listing, Stat};
pub use archive::Archive;
pub use audit::{AuditFilter, AuditPage};
pub use bandwidth::Bandwidth;
pub use body::{PIECES_WAITING, Piece, PieceBody};
pub use changes::{Change, Changes};
pub use client::{Client, PutBody, Stored};
pub use error::ApiError;
pub use fetch::{Coming, Fetched, PIECES_IN_FLIGHT};
pub use people::People;
pub use permissions::Whom;
pub use tenants::NewKey;
pub use uploads::Ongoing;
